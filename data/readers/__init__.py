"""One reader for each `--dataset_name`, from files to `Arrays`. A new data set or kind of file belongs here, with a
line in `utils.registry.DATASETS`."""
