"""Small tools that every package uses: errors, files, digests, statistics, random numbers, schedules, wording, and
the registry of all names. What has a subject of its own lies in that subject's folder."""

if __name__ == "utils":  # imported by its former name
    from decentralized.former_names import replace_package

    replace_package(__name__)
