"""The code that a program passes: its digest, and losses."""
