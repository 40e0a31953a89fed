"""The parts of the commands `data.index` and `data.resize`, which prepare folders of images before any training."""
