"""Measure what pruning gains and costs (docs/measurements/pruning-results.md)."""
