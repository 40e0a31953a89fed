"""Tests of extras/."""
