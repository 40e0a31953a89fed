"""What only a real GPU can show: that its results are those of the CPU, and how fast they come."""
