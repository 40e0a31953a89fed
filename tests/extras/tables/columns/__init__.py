"""Tests of extras/tables/columns/."""
