"""Make a data set of arrays, which a program passes or a .npz file holds."""
