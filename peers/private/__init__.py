"""Train with differential privacy (``team --epsilon``): a public codebook, noisy masked sums, and a budget."""
