"""The flags of the commands: their defaults, conditions and checks, and the parser. A new flag belongs here; nothing
here loads PyTorch, so that --help is quick."""
