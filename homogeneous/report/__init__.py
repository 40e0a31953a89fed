"""The plots and the page of Homogeneous Learning, from its records alone."""
