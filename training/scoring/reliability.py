"""Whether scores will predict retraining, before any are computed: a warning from what is known of the run, and
``--smoothness``, which measures it.

Metasmoothness says how straight the way is on which trained models move as weights of samples change, at the price of
two retrainings a group: a derivative predicts retraining where that way is nearly straight. Engstrom et al. 2025 (arXiv
2503.13751, definition 2) train at z, z + h v and z + 2 h v and ask whether consecutive finite differences of the
parameters have the same signs, each parameter weighted by how far it moved:

    S = sum_d |a_d| sign(a_d) sign(b_d) / sum_d |a_d|
    a = theta(z + h v) - theta(z),   b = theta(z + 2 h v) - theta(z + h v)

1: straight; 0: the second half of the way knows nothing of the first. Here z are the weights of the training samples,
v = -1 on a random group and h = 1/2: the group is switched off in two halves, which is the step that the audit takes.
The size of the step matters: gradients of a ReLU network jump where a unit switches, so that with smaller steps the
jumps, not the slope, decide (digits, MLP: 0.9 at the size of a group, 0.4 at a thousandth of it).

The limits are from the measurements in docs/measurements/influence-results.md.

Legend: M groups, g samples of a group, n samples, N workers, P trainable floats.
"""

from __future__ import annotations

import copy
import math
import warnings
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import torch
from torch import Tensor, nn
from torch.utils._python_dispatch import TorchDispatchMode

from decentralized.attribution.if_variants import doubt_convergence, read_last_layer
from decentralized.networks.architectures.smooth import ENLARGED, has_batch_norm
from decentralized.pruning.selections import announce_selections, choose_selection
from decentralized.training.core.prepared_job import Job
from decentralized.training.core.validation_set import advise_more_validation
from decentralized.training.measuring.guessing import is_guessing
from decentralized.training.protocols import load_protocol
from decentralized.training.scoring import retrain
from decentralized.training.scoring.retrain import StoredResults
from decentralized.training.scoring.stage1 import FEW_VALIDATION_SAMPLES, Stage1, describe_objective, warn_of_few_judges
from decentralized.utils.config.defaults import OF_NETWORKS
from decentralized.utils.config.network_defaults import is_fine_tuning
from decentralized.utils.config.pruning_flags import PruningConfig
from decentralized.utils.digest import digest_tensors
from decentralized.utils.errors import UsageError
from decentralized.utils.process.progress import Progress, bar, ignored
from decentralized.utils.registry import AUTO, BASELINES, get_selection_entry
from decentralized.utils.statistics import mean_interval
from decentralized.utils.stored.folder_reader import RunFolder
from decentralized.utils.stored.run_files import read_json, write_json
from decentralized.utils.stored.sentences import describe_guessing, spell_method

SMOOTH = 0.3  # below it the LDS of cascade was mostly below 0.8, above it mostly above
DIRECTIONS = 4  # random groups along which smoothness is measured; each adds two retrainings
FAIR_LDS = 0.5  # below it scores predict retraining badly
KINKS = {"relu", "relu_", "leaky_relu", "leaky_relu_", "hardtanh", "hardtanh_", "max_pool2d_with_indices"}
# A distance: learning rate / (1 - momentum) x steps. Digits and Fashion-MNIST: up to 160 the LDS of cascade was 0.7 and
# more, from 400 on at most 0.54; that of dice and delete was above 0.5 up to 8, and below from 11 on.
FARTHEST, FARTHEST_FIRST_ORDER = 250, 10
FARTHEST_CONVERTED = 2  # BatchNorm and --smooth_layers, after division by ENLARGED**2: 0.9 was predictable, 4.7 not
GENTLE_STEP = 0.005  # learning rate / (1 - momentum) of a fine-tuning: the LDS was 0.96, and 0.72 at twice that
SHORT_FINE_TUNING = 80  # steps, after which it was 0.88
LARGE = 1_000_000  # parameters: with BatchNorm and GELU 80,000 were predictable, 11 million were not
SMALLEST_EPS = 1e-3  # of Adam, for language models
FEW_TO_PRUNE_BY = 300  # validation samples; with 143 pruning clean digits gained nothing
WEAK = 0.5  # test accuracy; with 0.45 the lowest scores of photographs had few wrong labels
MOST_REMOVED = 0.4  # at once: without the 40 % lowest-scored samples the loss was worse than without random ones


def introduce_stage1(stage1: Stage1) -> None:
    """Name the selection, unless that was done before the training, and say if the model only guesses."""
    announce_selections(stage1.config, stage1.job)
    warn_of_guessing(stage1)


def warn_of_guessing(stage1: Stage1) -> None:
    """Warn where stage 1 has learned nothing that a pruning could keep or lose."""
    if is_guessing(stage1.job.dataset, stage1.summary):
        warnings.warn(describe_guessing(stage1.summary, stage1.config.to_json()), stacklevel=2)


def introduce_pruning(config: PruningConfig, job: Job) -> None:
    """Name the selection, and give the warnings that the flags determine. A command prints each of them only once."""
    announce_selections(config, job)
    warn_of_few_judges(config, job)
    is_measured = config.audit or config.smoothness  # which then decides
    is_cut = config.patience or config.max_rounds or not load_protocol(config).has_steps
    steps = 0 if is_cut else job.total_steps
    pruning = list_ranking_methods(config, choose_selection(config, job, config.train_ratio, config.selection))
    warn_of_flags(config, job, pruning, lambda method: None if is_measured else doubt_flags(config, job, steps, method))


def warn_of_unreliable_scores(stage1: Stage1) -> None:
    """Warn where the scores by which this run is about to be pruned or explained are unlikely to predict retraining."""
    pruning = list_ranking_methods(stage1.config, stage1.selection)
    warn_of_flags(stage1.config, stage1.job, pruning, lambda method: find_doubt(stage1, method))
    accuracy = stage1.summary.get("test_accuracy")
    if pruning and accuracy is not None and accuracy < WEAK:
        warnings.warn(
            f"the model is right for only {100 * accuracy:.0f} % of the test samples, and a weak model hardly finds "
            "wrong labels: use a better --model",
            stacklevel=2,
        )


def list_ranking_methods(config: PruningConfig, selection: str) -> set[str]:
    """Return the methods that prune by their highest scores. Other selections do not need reliable scores."""
    asked = [config.prunes_by or "noprune", *(config.methods if config.sweep else ())]
    return set(asked) - {"random", "noprune", *BASELINES} if get_selection_entry(selection).is_ranking else set()


def warn_of_flags(config: PruningConfig, job: Job, pruning: set[str], doubt: Callable[[str], str | None]) -> None:
    """Warn of each cause of unreliable scores in a line of its own."""
    doubts: dict[str, list[str]] = {}
    for method in sorted(pruning | ({"cascade"} if config.explain else set())):
        if reason := doubt(method):
            doubts.setdefault(reason, []).append(spell_method(method))
    lines = [f"scores of {', '.join(names)} are unlikely to predict retraining: {why}" for why, names in doubts.items()]
    ratios = [*config.sweep, *([config.train_ratio] if config.prunes_by in pruning and not config.chooses else [])]
    removed = 1 - min((ratio for ratio in ratios if ratio != AUTO), default=1) ** (1 / config.prune_steps)
    if pruning and removed >= MOST_REMOVED:
        lines.append(
            f"removing {100 * removed:.0f} % of the samples at once is beyond what scores can predict: add "
            "--prune_steps, or for labelled data --selection cover"
        )
    count = len(job.val_ids)
    if pruning and FEW_VALIDATION_SAMPLES <= count < FEW_TO_PRUNE_BY and not job.corruption.get("flipped"):
        lines.append(
            f"with {count} validation samples pruning helps only where many labels are wrong: "
            f"{advise_more_validation(job.dataset)}"
        )
    for line in lines:
        warnings.warn(f"{line} (docs/manual/influence.md)", stacklevel=3)


def doubt_pruning_scores(stage1: Stage1, method: str) -> str | None:
    """Return what the warnings of a command hold against the scores of a pruning, for its verdict; None for nothing.

    It is found anew, since stored scores are used again without their warning.
    """
    return doubt_scores(stage1, method, has_ranks=get_selection_entry(stage1.selection).is_ranking)


def doubt_scores(stage1: Stage1, method: str, has_ranks: bool = True) -> str | None:
    """Return all reasons to doubt the scores of a method. ``has_ranks``: single scores are compared, as in a figure."""
    doubts = []
    if method == "if":
        layer = read_last_layer(stage1.run, stage1.config.target)
        doubts.append(doubt_convergence(layer, stage1.run.weight_decay))
    if has_ranks and method not in ("random", *BASELINES):
        doubts.append(find_doubt(stage1, method))
    return "; ".join(filter(None, doubts)) or None


def find_doubt(stage1: Stage1, method: str) -> str | None:
    """Return the reason why scores of a method are unlikely to predict retraining; None where there is none. An audit
    of this run decides, then its metasmoothness, and where neither was measured its network and its settings."""
    if (audited := read_audited_lds(stage1, method)) is not None:
        lds, low = audited
        if lds < FAIR_LDS:
            return f"the audit of this run found a rank correlation of {lds:.2f}"
        return None if low > 0 else f"the rank correlation in the audit of this run, {lds:.2f}, is not significant"
    return doubt_flags(stage1.config, stage1.job, stage1.run.num_steps, method, read_measured_smoothness(stage1))


def doubt_flags(
    config: PruningConfig, job: Job, steps: int, method: str, smoothness: float | None = None
) -> str | None:
    """Return what the network and the settings of a training hold against a method, or its measured ``smoothness``."""
    distance = config.lr / (1 - config.momentum) * steps
    if config.smooth_layers and job.execution.rules.has_enlarged_weights and has_batch_norm(job.model):
        distance /= ENLARGED**2  # a step turns larger weights less, and has a smaller gradient there
    is_sgd = config.optimizer in ("sgd", "nesterov")
    if method in ("dice", "delete") and is_sgd and distance > FARTHEST_FIRST_ORDER:
        return "dice and delete suit only short trainings; use cascade"
    if smoothness is not None:
        return None if smoothness >= SMOOTH else f"the metasmoothness of this run is {smoothness:.2f}"
    if reason := find_rough_part(job):
        return doubt_fine_tuning(config, steps, method) if is_sgd and is_fine_tuning(vars(config)) else reason
    is_converted = config.smooth_layers and config.model not in OF_NETWORKS and has_batch_norm(job.model)
    if is_converted and distance > FARTHEST_CONVERTED:
        return "with BatchNorm, --smooth_layers needs few and small steps; use a smaller --lr, or resnet9_smooth"
    if is_sgd and job.dataset.task.one_class and distance > FARTHEST:
        return "the training is too long for its learning rate; use a smaller --lr or fewer --epochs"
    if not is_sgd and config.model == "gpt" and not config.weights:
        return "gpt starts from random weights; use gpt_smooth, or pretrained --weights"
    if not is_sgd and job.dataset.task.kind == "language" and config.eps < SMALLEST_EPS:
        return f"--eps {config.eps:g} is too small for a language model; use 1e-3 or more"
    return None


def doubt_fine_tuning(config: PruningConfig, steps: int, method: str) -> str | None:
    """Return what the audits of a fine-tuned ResNet18 hold against a method."""
    if method != "cascade":
        return "only cascade predicts a short fine-tuning well"
    if round(config.lr / (1 - config.momentum), 9) > GENTLE_STEP:
        return f"the fine-tuning takes too large steps; use --lr {GENTLE_STEP * (1 - config.momentum):.2g}"
    if steps > SHORT_FINE_TUNING:
        return f"only fine-tunings of up to {SHORT_FINE_TUNING} steps are known to be predictable; run --audit"
    return None


def read_audited_lds(stage1: Stage1, method: str) -> tuple[float, float] | None:
    """Return the LDS of a method and the lower end of its interval, where this run was audited."""
    path = RunFolder(stage1.folder).audit_path
    if not path.is_file():
        return None
    try:
        record = read_json(path)
        judged_by = {name: record[name] for name in ("target", "objective") if name in record}
        if record["run"] != stage1.job.identity["digest"] or judged_by != describe_objective(stage1.config):
            return None
        found = record["methods"][method]
        return float(found["lds"]), float(found["interval"][0])
    except (UsageError, KeyError, TypeError, IndexError, ValueError):  # it is damaged, or of another version
        return None


def find_rough_part(job: Job) -> str | None:
    """Return what makes the training of a convolutional network rough, in words; None where nothing does."""
    samples = job.samples
    operators = list_operators(job.model, samples.plain(job.train_ids[:1].to(samples.targets_n.device))[0])
    if "convolution" not in operators:
        return None
    if operators & KINKS:
        return "the network has convolutions with ReLU or max-pooling; use cnn_smooth_stem or resnet9_smooth"
    is_large = sum(parameter.numel() for parameter in job.model.parameters()) > LARGE
    if is_large and any("batch_norm" in name for name in operators):
        return "the network is large and has BatchNorm; use cnn_smooth_stem or resnet9_smooth"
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

    def __torch_dispatch__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        self.names.add(func.overloadpacket.__name__)
        return func(*args, **(kwargs or {}))


# ---- metasmoothness -------------------------------------------------------------------------------------------------


def measure_smoothness(stage1: Stage1) -> dict[str, Any]:
    """Measure the metasmoothness of a run along the first groups of an audit. Return the record with its mean and
    interval, which is also written. What was measured before is read."""
    config, job, rounds = stage1.config, stage1.job, stage1.run.rounds
    removed = retrain.draw_groups(stage1)[:DIRECTIONS].tolist()
    results = open_smoothness(stage1)
    room = retrain.choose_fleet_size(job, 1 + 2 * len(removed), config.memory_gb * 1e9)
    parts = [part.tolist() for part in torch.arange(len(removed)).split(max(1, (room - 1) // 2))]
    parts = results.list_missing(parts)

    def describe_work(part: list[int]) -> dict[str, Any]:
        return {"rounds": rounds, "removed": [removed[i] for i in part], "side_by_side": room}

    def count_rounds(part: list[int]) -> int:
        return rounds * -(-(1 + 2 * len(part)) // room)

    with bar(sum(map(count_rounds, parts)), "metasmoothness", "round", config.quiet) as ticks:

        def compute_here(part: list[int]) -> list[float]:
            return compute_smoothness(job, **describe_work(part), progress=ticks.update)

        results.compute("smoothness", parts, describe_work, compute_here, lambda part: ticks.update(count_rounds(part)))
    values = [results.values[i] for i in range(len(removed))]
    mean, low, high = mean_interval(values)
    record = {
        "mean": mean, "interval": [low, high], "values": values, "smooth": mean >= SMOOTH,
        "optimizer": config.optimizer, "fraction": config.audit_fraction,
    }  # fmt: skip
    write_json(RunFolder(stage1.folder).smoothness_path, record)
    return record


def open_smoothness(stage1: Stage1) -> StoredResults:
    """Open the results that were measured along the first groups."""
    digest = digest_tensors({"groups": retrain.draw_groups(stage1)[:DIRECTIONS]})
    return StoredResults(stage1, "smoothness", {"rounds": stage1.run.rounds, "groups": digest})


def read_measured_smoothness(stage1: Stage1) -> float | None:
    """Return the metasmoothness of a run where it was measured already; None elsewhere."""
    values = list(open_smoothness(stage1).values.values())
    return sum(values) / len(values) if values and all(map(math.isfinite, values)) else None


def compute_smoothness(
    job: Job, rounds: int, removed: Sequence[Sequence[int]], side_by_side: int, progress: Progress = ignored
) -> list[float]:
    """Train with each group of ``removed`` samples at full, half and no weight, ``side_by_side`` trainings at once, and
    return the metasmoothness along each."""
    weights_n = job.sample_weights_n
    off_Mn = retrain.mask_samples(weights_n, removed)
    both_Mn = torch.stack([(weights_n + off_Mn) / 2, off_Mn], dim=1).flatten(0, 1)
    masks_Mn = torch.cat([weights_n[None], both_Mn])

    def train_each() -> Iterator[Tensor]:
        for part_Mn in masks_Mn.split(side_by_side):
            fleet = retrain.train_replicas(job, rounds, part_Mn, progress)
            yield from fleet.rows_RD[:, : fleet.layout.P].unflatten(0, (len(part_Mn), -1))

    parameters_NP = train_each()
    whole_NP = next(parameters_NP)
    return [compare_steps(whole_NP, next(parameters_NP), next(parameters_NP)) for _ in removed]


def compare_steps(whole_NP: Tensor, half_NP: Tensor, without_NP: Tensor) -> float:
    """Return S in [-1, 1] from the final parameters of three trainings, with the group at full weight, at half of it
    and at none; NaN where the first step moved nothing, or a training diverged."""
    first_NP, second_NP = (half_NP - whole_NP).double(), (without_NP - half_NP).double()
    return float((first_NP * second_NP.sign()).sum() / first_NP.abs().sum())


def run_smoothness(job: Job, work: dict[str, Any]) -> list[float | str]:
    """Do the ``work`` of a recipe: return the metasmoothness along each group of ``removed`` samples."""
    is_sound = retrain.is_complete(work, len(job.sample_weights_n), rounds=int, side_by_side=int)
    if not is_sound or work["side_by_side"] < 1:
        raise UsageError("smoothness is 'rounds', 'side_by_side', and for each direction the ids of 'removed' samples.")
    arguments = {name: work[name] for name in ("rounds", "removed", "side_by_side")}
    return retrain.to_json(compute_smoothness(job, **arguments))
