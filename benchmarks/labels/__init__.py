"""Measure how well wrong labels are found, beside cleanlab (docs/measurements/labels-results.md)."""
