"""How the local steps of many workers are executed in one process: in threads, as one batch, or as a CUDA graph.
What a step computes is in the folder above."""
