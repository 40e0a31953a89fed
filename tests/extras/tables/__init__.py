"""Tests of extras/tables/."""
