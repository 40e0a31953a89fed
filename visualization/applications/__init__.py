"""The plots of data valuation, Homogeneous Learning and the ledger."""
