"""Which label and part (train, validation, test) a file has, by its folders and its name. A new layout of a folder
belongs here."""
