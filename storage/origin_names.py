"""The origins of settings, as config.json has them. In format 18, any other origin is the name of a default."""

GIVEN = "given"  # by a flag or a keyword
COMPUTED = "computed"  # from the size of the data, a stored run or an earlier stage
DEFAULT = "default"  # the record omits these
UNKNOWN = "unknown"  # older runs have no origins, nor those of a program that has made its own Config
