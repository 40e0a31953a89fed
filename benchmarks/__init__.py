"""The measurements that the docs report, runnable by anyone, in a folder for each subject. harness.py makes a command
of a benchmark; the files beside it have what several of them share."""

from decentralized.module_finder import replace_package
from decentralized.utils.process.command import use_one_thread

use_one_thread()  # before a benchmark loads PyTorch; the measuring processes inherit it

if __name__ == "benchmarks":  # python -m has imported it from the top of a checkout
    replace_package(__name__)
