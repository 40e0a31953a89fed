"""Carry bytes from one owner to another: keys, mailboxes and connections. Nothing here knows tensors or training."""
