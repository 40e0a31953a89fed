"""A few checked labels beside the cheap ones (``--checked_labels``).

    user_table.py        the user's own table, by the source of each row
    checked_rows.py      the checked rows of a column or of a sheet, as text
    checked_files.py     the same of a column in a table that names files
    checked_classes.py   the class that each checked cell means, if any
    checked_parts.py     the part of each sample, with whole groups
    checked_data.py      the data set in which these rows are the validation and the test set
    checked_reading.py   all these steps, by the flags of a run; checked_dataset.py: the result as a data set
    added_checks.py      --checked_labels val for a run that was trained without it
    given_rows.py        the user's rows in cleaned.csv and to_check.csv
    refit/               the label check that learns from the checked samples
"""
