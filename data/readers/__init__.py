"""The readers of images, from files to `Arrays`. A new data set of images belongs here, with a line in
`utils.registry.DATASETS`."""
