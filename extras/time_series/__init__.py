"""Time series: tables of sites over time, the windows that are the samples, the networks, and their forecasts."""
