"""Tests of extras/checked/refit/."""
