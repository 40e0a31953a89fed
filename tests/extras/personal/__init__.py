"""Tests of extras/personal/."""
