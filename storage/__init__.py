"""What a run stores and how it is read back: file names, records, tensor files, the table of formats. A new file of
a run, or a new key in a record, belongs here."""
