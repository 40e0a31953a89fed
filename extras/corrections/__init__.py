"""Corrections of labels (``--corrections``): read the file, find its samples, and apply it to a data set in memory.

    correction_file.py    the rows of the file, as text
    cleaned_list.py       the cleaned.csv of files or arrays as such a file
    cleaned_tests.py      the test labels of a cleaned.csv that is read as data
    label_cells.py        names and labels, as spreadsheets save them
    matching.py           which sample each row names, and what becomes of it
    caveats.py            warnings where the corrections change what the test means
    corrected_data.py     the data set with these corrections; corrected_split.py: the shards of a run
    sample_lists.py       lists of samples to keep or drop, which name samples in the same ways
"""
