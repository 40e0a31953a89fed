"""Apply the ``Limits`` of a method to a run: can it score the run, and will its scores predict retraining?

All of this is known before the training. The thresholds come from audits, as by benchmarks.scores.trust.
"""

from __future__ import annotations

import copy
import dataclasses
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn
from torch.utils._python_dispatch import TorchDispatchMode

from decentralized.attribution.method import Options, get_limits, load_method
from decentralized.communication.linear_round import NOT_LINEAR
from decentralized.networks.architectures.smooth import ENLARGED, has_batch_norm
from decentralized.scoring import formulas, own_methods
from decentralized.scoring.shard_weights import is_weighted
from decentralized.training.core.data_split import load_data
from decentralized.training.core.prepared_job import Job
from decentralized.training.protocols import find_derivative_obstacle, has_nonlinear_lines, load_protocol
from decentralized.utils.config.network_kinds import SMOOTH_NETWORKS, is_fine_tuning
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.config.skew_flags import is_used
from decentralized.utils.errors import UsageError
from decentralized.utils.registry import DEEP_METHOD, EXACT_METHOD, INFLUENCE, NETWORKS, is_of_user
from decentralized.utils.wording import spell_list

SMOOTH = 0.3  # below it the LDS of cascade was mostly below 0.8, above it mostly above
KINKS = {"relu", "relu_", "leaky_relu", "leaky_relu_", "hardtanh", "hardtanh_", "max_pool2d_with_indices"}
# A distance: learning rate / (1 - momentum) x steps. Digits and Fashion-MNIST: up to 160 the LDS of cascade was 0.7 and
# more, from 400 on at most 0.54; that of the published dice and delete was above 0.5 up to 8, and below from 11 on.
FARTHEST, FARTHEST_FIRST_ORDER = 250, 10
FARTHEST_CONVERTED = 2  # BatchNorm and --smooth_layers, after division by ENLARGED**2: 0.9 was predictable, 4.7 not
GENTLE_STEP = 0.005  # learning rate / (1 - momentum) of a fine-tuning: the LDS was 0.96, and 0.72 at twice that
SHORT_FINE_TUNING = 80  # steps, after which it was 0.88
LARGE = 1_000_000  # parameters: with BatchNorm and GELU 80,000 were predictable, 11 million were not
DEEP = 8  # trainable layers
SMALLEST_EPS = 1e-3  # of Adam, for language models


def list_named_methods(config: PruningConfig) -> list[str]:
    """Return the scoring methods that a command prunes by, compares, or names for ``--explain``."""
    methods = [config.prunes_by, config.explains_by, *(config.methods if config.audit else ())]
    return [method for method in methods if method and method != "noprune"]


def reads_last_model(method: object, flags: Mapping[str, Any]) -> bool:
    """Tell whether a method needs no state of the training but the last one."""
    is_built_in = method in ("if", "kfac") and not is_of_user(INFLUENCE, str(method))
    return is_built_in and flags.get("kfac_checkpoints", 1) == 1


def needs_training(config: PruningConfig) -> bool:
    """Tell whether a command replays stage 1, or compares it with another training."""
    return not (config.only_explains and reads_last_model(config.explains_by, vars(config)))


def needs_derivative(config: PruningConfig) -> bool:
    """Tell whether a command needs a training that can be differentiated."""
    if config.only_explains and not config.explains_by:
        return False
    if excludes_all_methods(config):
        return True
    limits = [load_method(method).limits for method in list_named_methods(config)]
    if config.only_prunes and set(list_named_methods(config)) <= {"random"}:
        return False
    return any(limit.needs_derivative for limit in limits) or not any(limit.is_influence for limit in limits)


def excludes_all_methods(config: PruningConfig) -> bool:
    """Tell whether no method avoids the derivative: edges have only that, and pruning a private run would leak."""
    return config.edges or (config.dp_noise is not None and not config.only_explains)


def find_scoring_obstacle(job: Job, summary: Mapping[str, Any], run_dir: Path) -> str | None:
    """Return why a finished run can only be explained from its model, or None."""
    if summary.get("isolated"):
        return f"workers {summary['isolated']} were isolated during the run {run_dir}, so it cannot be scored."
    if not all(map(len, job.shards)):
        return f"a worker of {run_dir} has no samples, so it cannot be scored: score its stage 1."
    if job.config.soft_labels:
        return f"{run_dir} was distilled, so it cannot be scored: score its stage 1."
    return None


def check_derivative(config: PruningConfig) -> None:
    """Refuse a training that cannot be differentiated, and name the methods that do without."""
    if obstacle := find_derivative_obstacle(config):
        advice = "" if excludes_all_methods(config) else " The methods if and kfac need only the final model."
        raise UsageError(obstacle + advice)


def can_follow_mixing(config: PruningConfig, method: str, job: Job | None) -> bool:
    """Tell whether a method can replay or differentiate what it needs of the rounds. Only a job shows their lines."""
    limits = load_method(method).limits
    if limits.needs_derivative and find_derivative_obstacle(config):
        return False
    return not (limits.needs_linear_lines and job is not None and has_nonlinear_lines(job))


def check_lines(config: PruningConfig, job: Job) -> None:
    """Refuse a command that would go back through a nonlinear line."""
    limits = [load_method(method).limits for method in list_named_methods(config)]
    if (config.edges or any(limit.needs_linear_lines for limit in limits)) and has_nonlinear_lines(job):
        raise UsageError(NOT_LINEAR)


def check_method(config: PruningConfig, method: str) -> None:
    """Refuse a method that cannot score this algorithm."""
    scorer = load_method(method)
    if scorer.limits.needs_derivative:
        check_derivative(config)
    if scorer.needs_steps and not load_protocol(config).has_steps:
        raise UsageError(describe_missing_steps(method, config))


def check_loss_for_pydvl(config: PruningConfig) -> None:
    """Refuse ``--if_backend pydvl`` for a training by another loss than the plain cross-entropy."""
    if not load_data(config).task.one_class:
        raise UsageError("--if_backend pydvl needs one class per sample: remove the flag.")
    remedies = [f"without --{name}" for name in ("loss", "class_weights") if getattr(config, name)]
    if is_used(config, "logit_adjustment"):
        remedies.append("with --logit_adjustment 0")
    if remedies:
        raise UsageError(
            f"--if_backend pydvl knows only the plain cross-entropy: remove the flag, or train {spell_list(remedies)}."
        )


def check_explainer(method: str) -> None:
    """Refuse a method whose scores are the same for every prediction."""
    if not load_method(method).limits.is_influence:
        raise UsageError(f"{method} scores alike for all predictions, so it explains none: use kfac or cascade.")


def choose_explainer(config: PruningConfig, job: Job, doubt: Callable[[str], str | None]) -> str:
    """Return the method of ``--explain``. ``doubt`` gives the reason to distrust a method, if there is one."""
    if config.explains_by:
        return config.explains_by
    is_impossible = not can_follow_mixing(config, EXACT_METHOD, job) or not job.samples.task.has_second_derivative
    return DEEP_METHOD if is_impossible or doubt(EXACT_METHOD) else EXACT_METHOD


def plan_explainer(config: PruningConfig, job: Job) -> str:
    """Return the method of ``--explain``, as far as it is known before the training."""
    return choose_explainer(config, job, partial(doubt_flags, config, job, count_planned_steps(config, job)))


def count_planned_steps(config: PruningConfig, job: Job) -> int:
    """Return the steps of a training; 0 where they are not known beforehand."""
    is_cut = config.patience or config.max_rounds or not load_protocol(config).has_steps
    return 0 if is_cut else job.total_steps


def select_options(config: PruningConfig, method: str = "") -> Options:
    """Return the options of a configuration that are about scoring. Without a method, formulas are as published."""
    names = {field.name for field in dataclasses.fields(Options)}
    values = {name: value for name, value in vars(config).items() if name in names and value is not None}
    values["is_centred"] = formulas.is_centred(config, method)
    values["is_weighted"] = method == "if" and is_weighted(config)
    return Options(**values, own=own_methods.list_own_options(config))


def doubt_flags(
    config: PruningConfig, job: Job, steps: int, method: str, smoothness: float | None = None
) -> str | None:
    """Return what the network and the settings of a training hold against a method, or its measured ``smoothness``."""
    limits = get_limits(method)
    if not limits.needs_smooth_training:
        return None
    if formulas.is_centred(config, method) and not config.only_explains:  # explanations use the published formulas
        return formulas.CENTRED_AND_SHORT if formulas.is_short(config) else formulas.CENTRED_AND_LONG
    distance = config.lr / (1 - config.momentum) * steps
    if config.smooth_layers and has_batch_norm(job.model):
        distance /= ENLARGED**2  # a step turns larger weights less, and has a smaller gradient there
    is_sgd = formulas.uses_sgd(config)
    is_long = distance > FARTHEST_FIRST_ORDER if is_sgd else config.lr * steps > formulas.FARTHEST_WITH_ADAM
    if limits.needs_short_training and is_long:
        return formulas.LONG_TRAINING
    if smoothness is not None:
        return None if smoothness >= SMOOTH else f"the metasmoothness of this run is {smoothness:.2f}; use kfac"
    if reason := find_rough_part(job):
        return doubt_fine_tuning(config, steps, method) if is_sgd and is_fine_tuning(vars(config)) else reason
    is_converted = config.smooth_layers and config.model not in SMOOTH_NETWORKS and has_batch_norm(job.model)
    if is_converted and distance > FARTHEST_CONVERTED:
        return "with BatchNorm, --smooth_layers needs few and small steps; use kfac, a smaller --lr, or resnet9_smooth"
    if is_sgd and job.dataset.task.one_class and distance > FARTHEST:
        return "the training is too long for its learning rate; use kfac, a smaller --lr or fewer --epochs"
    if not is_sgd and config.model == "gpt" and not config.weights:
        return "gpt starts from random weights; use gpt_smooth, or pretrained --weights"
    if not is_sgd and job.dataset.task.per_position and config.eps < SMALLEST_EPS:
        return f"--eps {config.eps:g} is too small for a language model; use 1e-3 or more"
    is_foreign = config.model not in NETWORKS or is_of_user(NETWORKS, config.model)
    trained = sum(parameter.numel() for parameter in job.model.parameters() if parameter.requires_grad)
    if is_foreign and not config.smooth_layers and trained > LARGE and is_deep(job):  # such as a whole transformer
        return "so large a network is not known to be predictable; use kfac, or --audit"
    return None


def doubt_fine_tuning(config: PruningConfig, steps: int, method: str) -> str | None:
    """Return what the audits of a fine-tuned ResNet18 hold against a method."""
    if not get_limits(method).suits_fine_tuning:
        return "only cascade predicts a short fine-tuning well; use it, or kfac"
    if round(config.lr / (1 - config.momentum), 9) > GENTLE_STEP:
        return f"the fine-tuning takes too large steps; use kfac, or --lr {GENTLE_STEP * (1 - config.momentum):.2g}"
    if steps > SHORT_FINE_TUNING:
        return f"only fine-tunings of up to {SHORT_FINE_TUNING} steps are known to be predictable; use kfac, or --audit"
    return None


def is_deep(job: Job) -> bool:
    """Tell whether a network trains many layers, or convolutions that make its training rough."""
    layers = sum(parameter.requires_grad and parameter.dim() > 1 for parameter in job.model.parameters())
    return layers >= DEEP or find_rough_part(job) is not None


def find_rough_part(job: Job) -> str | None:
    """Return what makes the training of a convolutional network rough, in words; None where nothing does."""
    samples = job.samples
    operators = list_operators(job.model, samples.plain(job.train_ids[:1].to(samples.targets_n.device))[0])
    if "convolution" not in operators:
        return None
    if operators & KINKS:
        return "the network has convolutions with ReLU or max-pooling; use kfac, or cnn_smooth_stem or resnet9_smooth"
    is_large = sum(parameter.numel() for parameter in job.model.parameters()) > LARGE
    if is_large and any("batch_norm" in name for name in operators):
        return "the network is large and has BatchNorm; use kfac, or cnn_smooth_stem or resnet9_smooth"
    return None


def list_operators(model: nn.Module, inputs: Tensor) -> set[str]:
    """Return the names of PyTorch's operators that a network applies to these inputs."""
    model = copy.deepcopy(model).to(inputs.device).eval()
    if inputs.is_floating_point():
        model = model.to(inputs.dtype)
    with torch.no_grad(), _Operators() as seen:
        model(inputs)
    return seen.names


class _Operators(TorchDispatchMode):
    """Collects the names of the operators that are called."""

    def __init__(self) -> None:
        super().__init__()
        self.names: set[str] = set()

    @classmethod
    def _should_skip_dynamo(cls) -> bool:
        return False  # otherwise PyTorch loads its compiler, which takes longer than an explanation

    def __torch_dispatch__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        self.names.add(func.overloadpacket.__name__)
        return func(*args, **(kwargs or {}))


def check_classes(config: PruningConfig, method: str) -> None:
    """Refuse the scores of difficulty for other tasks than classification."""
    if load_method(method).limits.needs_classes and not (task := load_data(config).task).one_class:
        raise UsageError(f"{method} needs one class per sample, but the task is {task.kind}: use another method.")


def describe_missing_steps(method: str, config: PruningConfig) -> str:
    """Return why a method does not fit an algorithm without local steps."""
    return (
        f"{method} scores trainings in steps, but --protocol {config.protocol} makes none: use cascade, which is exact "
        "here."
    )
