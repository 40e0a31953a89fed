"""The origins of settings, as config.json has them. Any other origin is the name of a preset."""

GIVEN = "given"  # by a flag or a keyword
COMPUTED = "computed"  # from the data, a stored run or an earlier stage
DEFAULT = "default"  # the record omits these
UNKNOWN = "unknown"  # older runs have no origins, nor those of a program that has made its own Config
