"""The simple models of scikit-learn that a network for tables, texts or time series should beat."""
