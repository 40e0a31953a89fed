"""What is measured during and after training: evaluations, the best round and the final result."""
