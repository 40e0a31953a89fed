"""Tests of extras/hub/."""
