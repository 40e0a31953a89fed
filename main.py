"""Train workers without a server: `python main.py --help`. The code is in decentralized/main.py, and
docs/development/design.md leads from there to the gradient."""

from decentralized.utils.process.command import begin, leave

if __name__ == "__main__":
    begin()  # first, so that Ctrl-C and a missing package are a line from the first moment on

from decentralized.main import main

if __name__ == "__main__":
    leave(main())
