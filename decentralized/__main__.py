"""List the commands, or run one: ``python -m decentralized train ...``."""

from decentralized.commands import main
from decentralized.utils.process.command import leave

if __name__ == "__main__":
    leave(main())
