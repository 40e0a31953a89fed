"""Run folders while they are written: their names and locks, checkpoints, and whether a stored run may continue.
Reading a finished run is in the top-level `storage`."""
