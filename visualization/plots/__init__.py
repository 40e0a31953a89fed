"""The plots of runs, a file for each subject. A new plot belongs here, with an entry in the table of figures.py."""
