"""The interface of attribution methods, with the random baseline and the loss that scores are about.

Let F be the validation loss or error of the trained models, and w_i the weight of sample i in training. A score
estimates -w_i dF/dw_i over the whole run: it is positive where the sample lowers F, and the sum over some samples
predicts by how much F rises without them. All methods have this sign, but different horizons, and the size of a
score of kfac means nothing: across methods, compare ranks.

A method is a function of a recorded run (:class:`attribution.trajectory.Trajectory`). This one scores each sample by
how much a further step along its gradient, with learning rate 1, would lower F:

    >>> import decentralized as dl
    >>> from decentralized.attribution.method import Method, compute_objective
    >>> from decentralized.utils.registry import INFLUENCE
    >>> def score_next_step(trajectory, options, progress):
    ...     rows_ND = trajectory.final()
    ...     _, gradient_ND = compute_objective(trajectory, rows_ND, options.target)
    ...     progress(1)
    ...     products_n = trajectory.sample_products(rows_ND, gradient_ND[:, : trajectory.P])
    ...     return products_n.cpu() * trajectory.sample_weights_n
    >>> INFLUENCE["next_step"] = Method(score_next_step, reads=("target",))
    >>> run = dl.train("digits", workers=4, epochs=2, quiet=True)
    >>> harmful = run.scores("next_step").nsmallest(10)

A plain function serves too, of the trajectory alone or of all three. Its further parameters are options, which
``--option`` sets (docs/manual/own-ideas.md).

To add a method to the project, write it in a file of this package, and add a line to ``utils.registry.INFLUENCE``.

Legend: N workers, P trainable floats, D floats a row, n samples of the data set, Q objectives.
"""

from __future__ import annotations

import dataclasses
import inspect
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NamedTuple

import torch
from torch import Tensor

from decentralized.attribution.own_scores import read_own_scores
from decentralized.attribution.trajectory import Trajectory
from decentralized.utils.config.pruning_flags import check_target
from decentralized.utils.errors import UsageError
from decentralized.utils.process.devices import send
from decentralized.utils.process.progress import Progress, ignored
from decentralized.utils.random import uniform
from decentralized.utils.registry import INFLUENCE, is_of_user, knows, load
from decentralized.utils.user_code import choose_options, is_whole_method, list_method_options, parse_options, short


@dataclass(frozen=True)
class Options:
    """Hold the settings of all scoring methods. They are stored with the scores."""

    target: str = "nodes"
    dice_hops: int = 1
    dice_rounds: int = 5
    delete_checkpoints: int = 10
    seed: int = 0
    if_backend: str = "own"
    objective: str = "loss"
    own: tuple[str, ...] = ()  # words NAME=VALUE, of which a user's method gets those that it declares
    kfac_checkpoints: int = 1
    is_centred: bool = False  # DICE and Delete; otherwise they follow their papers
    is_weighted: bool = False  # IF allows for the sizes of the shards


class Memory(NamedTuple):
    """Say what a method holds beside the replayed workers. A matrix has the parameters of all workers."""

    least: int = 0  # matrices
    most: int = 3
    has_hessians: bool = False  # it multiplies by the Hessians of steps
    has_states: bool = False  # it holds the states between two snapshots
    remedy: str = ""  # a flag with which it needs less
    has_snapshots: bool = True  # it reads states of all workers from within the training


class Limits(NamedTuple):
    """Say where a method can score, and where its scores predict retraining (scoring/method_limits.py)."""

    needs_derivative: bool = True  # of the training: linear rounds, a usual optimizer and no privacy noise
    needs_classes: bool = False
    needs_smooth_training: bool = True
    needs_short_training: bool = False
    needs_converged_layer: bool = False  # the last one
    suits_fine_tuning: bool = False  # a short one, also of a network with ReLU
    is_influence: bool = True  # its scores estimate an effect on the model
    has_ties: bool = False  # most of its scores are equal
    needs_linear_lines: bool = False  # it goes back through the mixing, where others only replay a Nonlinear line


@dataclass(frozen=True)
class Method:
    """Describe a scoring method.

    - ``score(trajectory, options, progress)`` returns the scores [n] as float64, with 0 for samples that were not
      trained on.
    - ``reads`` names the options on which the scores depend. Stored scores are reused only if these options are equal.
    - ``reads_newer`` names options that older stored scores lack. They count only if they differ from their default.
    - ``ticks(trajectory, options)`` returns the total for the progress bar.
    - With ``is_batched``, the method returns [Q, n] if the trajectory has Q objectives.
    - With ``needs_steps``, the method needs a training by gradient descent, and cannot score ridge regression.
    - ``title`` names the method in tables, and ``limits`` say where it works.
    - ``memory(options)`` returns what the method holds during a replay, or None if it replays nothing.
    - ``score_each`` takes the place of ``score`` for Q single predictions, and returns [Q, n]. With ``has_margins``, it
      measures a classifier's margins instead of its losses. ``query_matrices`` is its memory for each prediction.
    - ``score_folds(trajectory, options, progress, folds)`` returns the scores, and in the same pass the influences
      [G, n] on the cross-entropy of G folds of the validation set. The test of harm then uses these.
    """

    score: Callable[[Any, Options, Progress], Tensor]
    reads: tuple[str, ...] = ()
    ticks: Callable[[Any, Options], int] = lambda trajectory, options: 1
    is_batched: bool = False
    reads_newer: tuple[str, ...] = ()
    needs_steps: bool = False
    title: str = ""
    limits: Limits = Limits()
    memory: Callable[[Options], Memory | None] = lambda options: Memory()
    score_each: Callable[[Any, Options, Progress], Tensor] | None = None
    has_margins: bool = False
    query_matrices: int = 12
    score_folds: Callable[..., tuple[Tensor, Tensor]] | None = None


def load_method(name: str) -> Method:
    """Return the method with this name."""
    found = load(INFLUENCE, name, "attribution method")
    if not is_of_user(INFLUENCE, name):
        return found
    function = found if callable(found) else getattr(found, "score", None)
    if not callable(function):
        raise UsageError(f"the scoring method {name} is a {type(found).__name__}: use a function or a Method.")
    parameters = inspect.signature(function).parameters
    if not parameters:
        raise UsageError(f"the scoring method {short(name)} takes no argument: it gets the recorded run as its first.")

    def score(trajectory: Trajectory, options: Options, progress: Progress) -> Tensor:
        usual = {"options": options, "progress": progress}
        own = choose_method_options(name, options.own)
        if is_whole_method(found):
            scores = function(trajectory, *usual.values(), **own)
        else:
            scores = function(trajectory, **{key: usual[key] for key in usual if key in parameters}, **own)
        return read_own_scores(scores, trajectory, short(name), getattr(found, "is_batched", False))

    if not isinstance(found, Method):
        return Method(score)
    # A user may have replaced the function of a built-in method, whose other functions then no longer belong to it.
    return dataclasses.replace(found, score=score, score_each=None, has_margins=False, score_folds=None)


def get_limits(name: str) -> Limits:
    """Return the limits of a method. The label that a user's method has in records gives the default ones."""
    return load_method(name).limits if knows(INFLUENCE, name) else Limits()


def get_title(label: str) -> str:
    """Return what tables call the method that has this name in records."""
    is_built_in = label in INFLUENCE and not is_of_user(INFLUENCE, label)
    title = load_method(label).title if is_built_in else ""
    return title or label


def choose_method_options(name: str, words: tuple[str, ...]) -> dict[str, Any]:
    """Return those of the options NAME=VALUE that a method takes."""
    if not is_of_user(INFLUENCE, name):
        return {}
    declared = list_method_options(load(INFLUENCE, name, "attribution method"))
    return choose_options(declared, parse_options(words), f"the scoring method {short(name)}")


def has_own_test(method: str) -> bool:
    """Tell whether a method brings its own influences to the test of harm. For all others, IF makes the test."""
    return method in INFLUENCE and load_method(method).score_folds is not None


def score_samples(
    method: str, trajectory: Trajectory, options: Options | None = None, progress: Progress = ignored
) -> Tensor:
    """Return the scores [n] of the samples by the method with this name, float64."""
    options = options or Options()
    check_target(options.target, trajectory.num_workers)
    return load_method(method).score(trajectory, options, progress).cpu()


def weigh_workers(num_workers: int, target: str) -> Tensor:
    """Return q [N], the weight of each worker in F: 1/N, or all on worker K for the target ``worker:K``."""
    if target.startswith("worker:"):
        return torch.nn.functional.one_hot(torch.tensor(int(target[7:])), num_workers).double()
    return torch.full((num_workers,), 1.0 / num_workers, dtype=torch.float64)


def average_rows(rows_ND: Tensor, q_N: Tensor) -> Tensor:
    """Return the model [1, D] in which the workers have these weights."""
    return (q_N.to(rows_ND)[:, None] * rows_ND).sum(0, keepdim=True)


def compute_objective(trajectory: Trajectory, rows_ND: Tensor, target: str) -> tuple[Tensor, Tensor]:
    """Return the objective F (a scalar) and its gradient [N, D], for these parameters of the workers.

    L is the mean validation loss of a model, x_k holds the parameters of worker k, and q_k is its weight. F depends on
    ``target``:

        nodes      F = sum_k q_k L(x_k)
        consensus  F = L(sum_k q_k x_k)
        worker:K   F = L(x_K)
    """
    q_N = send(weigh_workers(trajectory.num_workers, target).to(rows_ND.dtype), rows_ND.device)
    if target == "nodes":
        value_N, gradient_ND = trajectory.validation_gradient(rows_ND)
        return (q_N * value_N).sum(), gradient_ND.mul_(q_N[:, None])
    if target == "consensus":
        value_1, gradient_1D = trajectory.validation_gradient((q_N[:, None] * rows_ND).sum(0, keepdim=True))
        return value_1[0], q_N[:, None] * gradient_1D
    worker = int(target[7:])
    value_1, gradient_1D = trajectory.validation_gradient(rows_ND[worker : worker + 1])
    gradient_ND = rows_ND.new_zeros(*gradient_1D.shape[:-2], *rows_ND.shape)  # [Q, N, D] for Q objectives at once
    gradient_ND[..., worker, :] = gradient_1D[..., 0, :]
    return value_1[0], gradient_ND


def score_at_random(trajectory: Trajectory, options: Options, progress: Progress) -> Tensor:
    """Draw scores from a uniform distribution by seed: the baseline for all methods."""
    progress(1)
    worker_n = trajectory.worker_of_n.cpu()
    draws_n = uniform(options.seed, "random scores", torch.arange(len(worker_n))).double()
    return torch.where(worker_n >= 0, draws_n, 0.0)


RANDOM_SCORES = Method(
    score_at_random,
    reads=("seed",),
    limits=Limits(needs_derivative=False, is_influence=False),
    memory=lambda options: None,
)
RANDOM = dataclasses.replace(RANDOM_SCORES, title="random baseline")
