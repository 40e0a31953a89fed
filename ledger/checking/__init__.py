"""Whether a ledger tells the truth: signatures and chains, replay of rounds, openings of one round, and disputes
between two ledgers."""
