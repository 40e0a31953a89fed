"""Tests of extras/tables/roles/."""
