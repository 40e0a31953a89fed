"""Measure accuracy on skewed data and against published results, and what activations give away."""
