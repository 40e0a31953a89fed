"""Apply a trained model: classify images, audio or texts, predict a column of a table, forecast series, or write text.

    python -m training.predict results/NAME/stage1/model.safetensors FILES...    files, or folders of files
    python -m training.predict MODEL FILES... --top 3                            the three most probable classes
    python -m training.predict MODEL FILES... --owner NAME                       the personal model of an owner
    python -m training.predict MODEL < lines.txt                                 the class of each line of text
    python -m training.predict MODEL --prompt "In the beginning"                 continue a text

The model file also contains the network, the preprocessing and the class names, so nothing else is needed. Files that
cannot be read are listed at the end, and the exit code is 2.
"""

from __future__ import annotations

import argparse

from decentralized.extras.personal.personal_files import OWNER_HELP, personalize_model
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.later_model import mention_later_model
from decentralized.training.prediction.trained_model import model_file, open_model
from decentralized.utils.config.parser import Parser
from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import command, leave
from decentralized.utils.registry import PREDICTIONS, load as load_entry
from decentralized.utils.user_code import CODE, allow_all


@command
def main(argv: list[str]) -> int:
    """Apply the model. Returns the exit code."""
    parser = Parser(
        prog="python -m training.predict", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("model", help="the model file of a run, such as results/NAME/stage1/model.safetensors")
    parser.add_argument("files", nargs="*", help="files with the inputs, or folders of such files")
    parser.add_argument(
        "--top", type=int, default=1, help="print this many of the most probable classes for each input (default: 1)"
    )
    parser.add_argument("--owner", metavar="NAME", help=OWNER_HELP)
    parser.add_argument("--prompt", help="for language models: the beginning of the text to continue")
    parser.add_argument(
        "--length", type=int, default=200, help="for language models: largest number of new tokens (default: 200)"
    )
    parser.add_argument(
        "--temperature",
        type=float,
        default=0.8,
        help="for language models: randomness of the text. 0 always chooses the most probable token, and 1 samples "
        "from the model's probabilities (default: 0.8)",
    )
    parser.add_argument("--seed", type=int, default=0, help="for language models: random seed (default: 0)")
    parser.add_argument("--code", nargs="+", default=[], metavar="FILE.py:FUNCTION", help=CODE)
    arguments = parser.parse_args(argv)
    allow_all(arguments.code)
    if arguments.top < 1:
        raise UsageError(f"--top {arguments.top}: use 1 or more.")
    if not model_file(arguments.model).is_file() and (seeds := RunFolder(arguments.model).list_seeds()):
        raise UsageError(f"{arguments.model} has a model for each seed: choose one, such as {seeds[0]}.")
    model = open_model(arguments.model)
    mention_later_model(arguments.model)
    if arguments.owner is not None:
        model = personalize_model(model, arguments.model, arguments.owner)
    has_arrays = bool(arguments.files) and all(file.lower().endswith(".npz") for file in arguments.files)
    kind = "arrays" if has_arrays and model.kind in ("", "images") else model.kind
    if kind not in PREDICTIONS:
        raise UsageError(
            f"{arguments.model} does not record how files are converted to samples: give arrays in a .npz file, use it "
            "in Python (docs/manual/predicting.md), or train it again."
        )
    if model.kind != "text" and not arguments.files:
        raise UsageError("no files were given: add files, or a folder of files.")
    return load_entry(PREDICTIONS, kind, "kind of data")(model, arguments)


if __name__ == "__main__":
    leave(main())
