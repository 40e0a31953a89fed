"""Records of runs in the form that plots and pages need. The files themselves are read by `storage`."""
