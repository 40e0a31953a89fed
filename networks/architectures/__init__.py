"""One file for each family of networks that `--model` names. A new network belongs here, with a line in
`utils.registry.NETWORKS`."""
