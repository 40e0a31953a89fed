"""What owners exchange over their links: rows, records and masked sums, and the journal of the results."""
