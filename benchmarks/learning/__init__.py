"""How well the algorithms learn: accuracy on skewed data, against published results, and what activations give away."""
