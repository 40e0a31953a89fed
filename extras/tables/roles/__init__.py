"""What each column of a table is for: the label, the owner, the part, or an input."""
