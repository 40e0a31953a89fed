"""Work that is computed elsewhere: job files that describe it, and Dask or SLURM clusters that run them."""
