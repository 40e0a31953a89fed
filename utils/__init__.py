"""Small tools that every package uses: errors, files, digests, statistics, random numbers, schedules, wording, and
the registry of all names. What has a subject of its own lies in that subject's folder."""

if __name__ == "utils":  # python -m has imported it from the top of a checkout
    from decentralized.module_finder import replace_package

    replace_package(__name__)
