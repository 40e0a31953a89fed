"""Open the model of a run, and apply it to new inputs."""
