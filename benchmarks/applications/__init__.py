"""Measurements of the applications: data valuation, the ledger and its payments, Homogeneous Learning."""
