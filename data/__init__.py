"""Data sets as a whole: loading and caching one, recognizing its kind, dealing it out to workers, and the commands
`data.index` and `data.resize`. Readers of files are in readers/."""

if __name__ == "data":  # python -m has imported it from the top of a checkout
    from decentralized.module_finder import replace_package

    replace_package(__name__)
