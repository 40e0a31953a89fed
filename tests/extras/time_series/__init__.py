"""Tests of extras/time_series/."""
