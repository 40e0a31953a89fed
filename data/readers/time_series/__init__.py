"""The reader of time series: tables of sites over time, their calendars and positions, and the windows that are the
samples."""
