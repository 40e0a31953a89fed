"""Tests of extras/audio/."""
