"""One run in several processes: workers shared out over ranks, and a network cut into the stages of a pipeline."""
