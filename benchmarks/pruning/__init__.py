"""Measure pruning against chance and CCS, and what a cover costs (docs/measurements/pruning-results.md)."""
