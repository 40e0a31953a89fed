"""Tests of extras/tables/files/."""
