"""Data sets as a whole: loading and caching one, recognizing its kind, dealing it out to workers, and the commands
`data.index` and `data.resize`. Readers of files are in readers/."""

if __name__ == "data":  # imported by its former name
    from decentralized.former_names import replace_package

    replace_package(__name__)
