"""Tests of extras/clusters/."""
