"""Train a finished run again on fewer or better samples (stage 2), and measure what that was worth."""
