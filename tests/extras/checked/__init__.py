"""Tests of extras/checked/."""
