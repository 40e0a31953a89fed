"""Tests of extras/export/."""
