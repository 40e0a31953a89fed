"""The description of a table: what kind each column is, how it is written, and how it becomes features or targets.
It is decided from counts that add up over owners, can be overridden, and is kept with the model."""
