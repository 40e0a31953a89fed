"""Write the model of a run in a form that runs without this project.

    python -m training.export results/NAME model.onnx          ONNX, with the scaling of its inputs inside
    python -m training.export results/NAME FOLDER              for --model hf:NAME: a folder that transformers loads
    python -m training.export results/NAME FOLDER --adapter    for --trainable lora: an adapter that peft loads
    python -m training.export results/NAME model.onnx --owner NAME    the personal model of an owner

For an image model, the command also writes model_predict.py beside the ONNX file. This script predicts for image files,
and needs only onnxruntime and Pillow. An export is kept only if its outputs match the model's
(docs/manual/predicting.md).

Only images with 1 or 3 channels get a script, and arrays with scale=False get none. An existing script is never
overwritten. If you load photographs without it, apply their EXIF rotation. Weights above 1.5 GB go into
model.onnx.data, so keep the two files together. Your own network must not branch on tensor values, loop over the batch,
or use an operator that ONNX lacks.

In a folder for transformers, the logits of a regression are its predictions in the target's unit. An earlier export in
that folder is replaced. In both forms, predictions for large JPEG files and transparent images can differ slightly.
"""

from __future__ import annotations

import argparse
from pathlib import Path

from decentralized.extras.export.model_notes import describe_privacy, takes_image_files
from decentralized.extras.export.onnx_file import export_onnx
from decentralized.extras.export.script_file import has_script, locate_script
from decentralized.extras.export.transformers_folder import export_folder
from decentralized.extras.personal.personal_files import OWNER_HELP, personalize_model
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.later_model import mention_later_model
from decentralized.training.prediction.trained_model import TrainedModel, open_model
from decentralized.utils.config.parser import Parser
from decentralized.utils.errors import UsageError
from decentralized.utils.process.command import command, leave
from decentralized.utils.process.progress import say
from decentralized.utils.process.shell_words import quote_word
from decentralized.utils.user_code import CODE, allow_all


def export_model(trained: TrainedModel, path: str | Path, is_adapter: bool = False) -> Path:
    """Write a model as ONNX where the path ends in .onnx, else as a folder for transformers; return the path. Raises
    UsageError where it cannot be exported, and leaves no file then."""
    path = Path(path).expanduser()
    if path.suffix.lower() != ".onnx":
        export_folder(trained, path, is_adapter)
    elif is_adapter:
        raise UsageError(f"an adapter is a folder, not an ONNX file: give a folder instead of {path}.")
    else:
        export_onnx(trained, path)
    return path


@command
def main(argv: list[str]) -> None:
    """Export the model that the command line names."""
    parser = Parser(
        prog="python -m training.export", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("run", help="folder of a run, or its model.safetensors")
    parser.add_argument(
        "path", help="where to write the model: a file that ends in .onnx, or a folder for the transformers library"
    )
    parser.add_argument(
        "--adapter", action="store_true", help="write only the LoRA matrices, as an adapter for the peft library"
    )
    parser.add_argument("--owner", metavar="NAME", help=OWNER_HELP)
    parser.add_argument("--code", nargs="+", default=[], metavar="FILE.py:FUNCTION", help=CODE)
    parser.add_argument("--quiet", action="store_true", help="do not print that the export has begun")
    arguments = parser.parse_args(argv)
    allow_all(arguments.code)
    if seeds := RunFolder(arguments.run).list_seeds():
        raise UsageError(f"{arguments.run} has a model for each seed: choose one, such as {Path(seeds[0])}.")
    trained = open_model(arguments.run)
    mention_later_model(arguments.run)
    if arguments.owner is not None:
        trained = personalize_model(trained, arguments.run, arguments.owner)
    if not arguments.quiet:
        say("exporting the model, and comparing the export with it")
    path = export_model(trained, arguments.path, arguments.adapter)
    print(f"exported: {path}")
    print(describe_privacy(trained))
    if path.is_file() and takes_image_files(trained) and has_script(path):
        print(f"to apply it to image files: python {quote_word(locate_script(path))} IMAGE...")


if __name__ == "__main__":
    leave(main())
