"""Tests of extras/judge/."""
