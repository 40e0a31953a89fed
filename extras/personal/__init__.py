"""The personal model of an owner: the common model with a last layer that is adapted to the owner's samples, and for
tables the mean of that and of a simple model of the owner's own. It is fitted without a message."""
