"""Give the user's data back.

given_back.py      write cleaned.csv, and to_check.csv, a sheet for the next checks
cleaned_table.py   the rows of cleaned.csv
row_verdicts.py    the verdicts of a check, joined with those of earlier stages
user_rows.py       what the user knows the samples as
"""
