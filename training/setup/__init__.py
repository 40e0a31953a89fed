"""Build a `Job` from a configuration, and decide how it is executed: engine, stages, privacy, and whether it fits
into memory."""
