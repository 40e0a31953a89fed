"""Which label, owner and part (train, validation, test) a file or row has: by folders, names, tables or a manifest.
A new layout of a folder belongs here."""
