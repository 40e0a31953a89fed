"""Real owners: each trains on its own machine, with its own data, and exchanges parameters with its neighbours. There
is no server (docs/manual/peers.md)."""
