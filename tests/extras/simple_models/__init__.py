"""Tests of extras/simple_models/."""
