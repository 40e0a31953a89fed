"""Audio clips, which networks see as spectrograms."""
