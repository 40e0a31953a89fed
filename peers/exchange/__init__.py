"""Exchange rows, records and masked sums over the links, and keep the results in a journal."""
