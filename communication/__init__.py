"""Who talks to whom: graphs and their mixing matrices, a round as a linear map, and simulated time. A new graph
belongs here, with a line in `utils.registry.TOPOLOGIES`."""
