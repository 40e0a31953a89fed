"""Score, prune and retrain: `python main_pruned.py --help`. The code is in decentralized/main_pruned.py."""

from decentralized.utils.process.command import begin, leave

if __name__ == "__main__":
    begin()  # first, so that Ctrl-C and a missing package are a line from the first moment on

from decentralized.main_pruned import main

if __name__ == "__main__":
    leave(main())
