"""Tests of extras/corrections/."""
