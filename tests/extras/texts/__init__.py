"""Tests of extras/texts/."""
