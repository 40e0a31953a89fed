"""Rewards by audited value: amounts, the contracts that hold them, and the chain on which they are paid."""
