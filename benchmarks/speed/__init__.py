"""The speed and memory of training on a CPU: steps, rounds, whole commands, privacy and pipelines."""
