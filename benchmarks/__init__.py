"""The measurements that the docs report, runnable by anyone, in a folder for each subject. common.py has what they
share."""

if __name__ == "benchmarks":  # imported by its former name
    from decentralized.former_names import replace_package

    replace_package(__name__)
