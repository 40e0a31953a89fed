"""Tests of training/personal/."""
