"""A model as an ONNX file: the module for raw inputs, traced by PyTorch, and tried with onnxruntime."""

from __future__ import annotations

import builtins
import contextlib
import copy
import importlib
import json
import operator
import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn

from decentralized.extras.export.draft import open_draft
from decentralized.extras.export.model_notes import (
    describe_image_files,
    describe_inputs,
    describe_outputs,
    describe_table,
    takes_image_files,
)
from decentralized.extras.export.script_file import explain_image_inputs, try_script, write_script
from decentralized.extras.export.trial import TOLERANCE, check_answers, make_inputs
from decentralized.extras.prediction.model_object import Model
from decentralized.training.prediction.trained_model import TrainedModel, avoid_fused_attention
from decentralized.utils.errors import UsageError, check_installed, in_short
from decentralized.utils.files import replace_file

PACKAGES = ("onnx", "onnxscript", "onnxruntime")
OPSET = 20  # the first with GELU
RESIZED = 0.05  # tolerance where bytes are resized: PyTorch and onnxruntime round some pixels to different grey levels


class Answers(nn.Module):
    """The outputs of a model for raw inputs, and of classes and findings also their probabilities."""

    def __init__(self, trained: TrainedModel):
        super().__init__()
        self.model, self.task = Model(copy.deepcopy(trained)), trained.task
        by_task = {"regression": ["values"], "language": ["logits"]}
        self.names = by_task.get(self.task.kind, ["logits", "probabilities"])

    def forward(self, inputs: Tensor) -> tuple[Tensor | None, ...]:
        """Return a tensor for each of ``names``."""
        with keep_lengths_free():
            outputs = self.model(inputs)
        return (outputs, self.task.probabilities(outputs)) if "probabilities" in self.names else (outputs,)


@contextlib.contextmanager
def keep_lengths_free() -> Iterator[None]:
    """Let ``len(tensor)`` give the traced size of a batch. Python would turn it into a plain number, which fixes the
    batch. (PyTorch replaces ``min`` and ``max`` in the same way while it traces.)"""
    plain = builtins.len
    builtins.len = lambda sized: sized.__len__() if isinstance(sized, Tensor) else plain(sized)
    try:
        yield
    finally:
        builtins.len = plain


def export_onnx(trained: TrainedModel, path: Path) -> None:
    """Write a model as an ONNX file; weights that do not fit into one go beside it, as NAME.onnx.data, and so does
    the description of a table, as NAME.columns.json. A model of images gets the script NAME_predict.py."""
    check_installed(PACKAGES, "export", "the export to ONNX")
    if os.path.isdir(path):
        raise UsageError(f"{path} is a folder: choose another name for the file.")
    with open_draft(path, explain_failure) as draft, avoid_fused_attention():
        write_onnx(trained, draft)
        path.parent.mkdir(parents=True, exist_ok=True)
        for file in sorted(draft.parent.iterdir(), reverse=True):  # weights before the file that names them
            replace_file(file, path.with_name(file.name))
    if takes_image_files(trained):
        write_script(path)


def write_onnx(trained: TrainedModel, path: Path) -> None:
    """Trace the model, save it with its notes, and try the file on inputs of other sizes than the traced ones."""
    answers = Answers(trained).eval()
    free, shapes = choose_shapes(trained)
    program: Any = torch.onnx.export(
        answers, (make_inputs(trained, 2, shapes[0]),), input_names=["inputs"], output_names=answers.names,
        dynamic_shapes=({0: "batch", **free},), custom_translation_table=translate_sizes() if 3 in free else None,
        opset_version=OPSET, dynamo=True, verbose=False,
    )  # fmt: skip
    passes = importlib.import_module("onnxscript.ir.passes.common")
    passes.ClearMetadataAndDocStringPass()(program.model)  # stack traces, with the paths of this machine
    if takes_image_files(trained):
        program.model.doc_string = explain_image_inputs(trained)
    for key, value in (describe_outputs(trained) | describe_inputs(trained) | describe_image_files(trained)).items():
        program.model.metadata_props[key] = value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
    program.save(path)
    if trained.kind == "table":
        text = json.dumps(describe_table(trained), ensure_ascii=False, indent=1)
        path.with_suffix(".columns.json").write_text(f"{text}\n", encoding="utf-8")
    session, usual = open_session(path), find_input_shape(trained)
    for count, shape in [(1, usual), (5, usual), *((3, shape) for shape in shapes[1:])]:
        inputs = make_inputs(trained, count, shape)
        with torch.no_grad():
            expected = answers.model(inputs)
        found = torch.from_numpy(session.run(None, {"inputs": inputs.numpy()})[0])
        check_answers(found, expected, RESIZED if inputs.dtype == torch.uint8 and shape != usual else TOLERANCE)
    if takes_image_files(trained):
        try_script(trained, session)


def find_input_shape(trained: TrainedModel) -> tuple[int, ...]:
    """Return the shape of a sample that the file takes."""
    return tuple(trained.reading["form"]["shape"]) if "form" in trained.reading else trained.samples.raw_shape


def choose_shapes(trained: TrainedModel) -> tuple[dict[int, str], list[tuple[int, ...]]]:
    """Return the names of the dimensions of inputs that are free beside the batch, and shapes of a sample: the one to
    trace, and others to try."""
    shape = find_input_shape(trained)
    if len(shape) == 3 and "size" in trained.reading:
        C, H, W = shape
        return {2: "height", 3: "width"}, [(C, H + 5, W + 11), (C, 2 * H + 1, W + 3)]
    if trained.task.kind == "language" and shape[0] > 2:  # a text grows by a token at a time
        return {1: "tokens"}, [(shape[0] - 1,), (1,)]
    return {}, [shape]


def translate_sizes() -> dict[Any, Any]:
    """Return ONNX for the arithmetic that gives the sides of a resized image. The exporter lacks ``round``, and divides
    in single precision, in which a half may be rounded the other way."""
    script = importlib.import_module("onnxscript")
    op = getattr(script, f"opset{OPSET}")

    def widen(number: Any) -> Any:
        return op.Cast(number, to=script.DOUBLE.dtype)

    def divide(number: Any, divisor: Any) -> Any:
        return op.Div(widen(number), widen(divisor))

    def multiply(number: Any, factor: Any) -> Any:
        return op.Mul(number, op.CastLike(factor, number))

    def round_number(number: Any, digits: None = None) -> Any:
        return op.Cast(op.Round(number), to=script.INT64.dtype)

    return {torch.sym_float: widen, operator.truediv: divide, operator.mul: multiply, round: round_number}


def open_session(path: Path) -> Any:
    """Load a file with onnxruntime, which then logs nothing."""
    runtime = importlib.import_module("onnxruntime")
    options = runtime.SessionOptions()
    options.log_severity_level, options.intra_op_num_threads = 4, torch.get_num_threads()
    return runtime.InferenceSession(path, options, providers=["CPUExecutionProvider"])


def explain_failure(error: Exception) -> str:
    """Say in a line why an export failed: the exporter wraps the reason in pages of advice."""
    while isinstance(error.__cause__, Exception):
        error = error.__cause__
    if "DataDependent" in type(error).__name__:
        reason = "its Python code branches on the values of tensors: use torch.where or torch.cond instead"
    elif "static shape" in str(error):
        reason = "its Python code depends on the size of its inputs, as a loop over the batch does"
    elif missing := re.search(r"No ONNX function found for <OpOverload\(op='([\w.]+)'", str(error)):
        reason = f"ONNX lacks the operator {missing[1]}: build the network without it"
    else:
        reason = in_short(error, 200).rstrip(". ")
    return f"cannot export this network to ONNX: {reason}."
