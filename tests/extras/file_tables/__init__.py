"""Tests of extras/file_tables/."""
