"""Tests of extras/annotations/."""
