"""Check on a real GPU that its results are those of the CPU, and measure how fast they come."""
