"""What workers write while they train: keys, signed and chained records, digests of states and samples, and the
store that holds them."""
