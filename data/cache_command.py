"""Show the folder of the cache, its size and its limit, or empty it. What is deleted is computed again when a run needs
it."""

from __future__ import annotations

from decentralized.utils.config.parser import Parser
from decentralized.utils.process.command import command
from decentralized.utils.wording import count_noun, format_bytes


@command
def main(argv: list[str]) -> None:
    """Delete what is asked for, and print what the cache holds."""
    parser = Parser("decentralized cache", description=__doc__)
    parser.add_argument(
        "--clear", nargs="?", const="features", choices=("features", "all"),
        help="delete the cached features of frozen networks. '--clear all' also deletes the decoded data sets",
    )  # fmt: skip
    clear = parser.parse_args(argv).clear

    from decentralized.data import cache_space as space  # loads PyTorch, which --help does without
    from decentralized.data.cache import default_cache_dir

    def describe(files: list[space.CachedFile]) -> str:
        total_size = sum(file.size for file in files)
        return f"{format_bytes(total_size)} in {count_noun(len(files), 'file')}"

    limit = format_bytes(space.read_limit())
    if clear:
        files = space.list_features() + (space.list_data_sets() if clear == "all" else [])
        for file in files:
            file.path.unlink(missing_ok=True)
        print(f"deleted    {describe(files)}")
    print(f"folder     {default_cache_dir()}")
    print(f"features   {describe(space.list_features())}; the limit is {limit} ({space.LIMIT_VARIABLE})")
    print(f"data sets  {describe(space.list_data_sets())}")
    if clear == "features" and space.list_data_sets():
        print("the decoded data sets remain, and hold copies of your samples: --clear all deletes them too")
