"""Test the models that an owner can choose between on its own test samples, and store the result of each sample.

The run stores the common, the simple and the personal models' results, and its baseline those of the networks that
were trained alone. ``visualization.reading.own_table`` compares them.

Legend: N owners that have trained, m test samples, k samples of an owner, C outputs, S strata, D floats of a row.
"""

from __future__ import annotations

import warnings
from collections.abc import Mapping, Sequence

import numpy as np
import torch
from torch import Tensor

from decentralized.extras.personal import owner_fit
from decentralized.extras.personal.all_owners import wants_personal_models
from decentralized.extras.personal.owner_fit import NoPersonalModel, PersonalFit
from decentralized.extras.personal.owners import Owner, list_owners
from decentralized.storage.folder_reader import RunFolder
from decentralized.storage.run_files import write_own_tests
from decentralized.training.core.prepared_job import Job
from decentralized.training.measuring.owner_figures import group_test_ids
from decentralized.utils.errors import in_short
from decentralized.utils.statistics import FEWEST_TO_COMPARE
from decentralized.workers.evaluation import compute_outputs
from decentralized.workers.worker_vision import Fleet

Arrays = dict[str, np.ndarray]


def save_personal_tests(
    job: Job, model_1D: Tensor, owners: Sequence[Owner], fits: Mapping[str, PersonalFit], stage: RunFolder
) -> None:
    """Store how the common, simple and personal models do on the own test samples. A failure causes a warning."""
    if stage.is_alone or stage.is_stage2:
        return
    stage.own_tests_path.unlink(missing_ok=True)
    if not fits:
        return
    try:
        write_own_tests(stage, measure_personal_models(job, model_1D, owners, fits))
    except Exception as error:  # the run keeps its result, whatever a user's network or a full disk raises
        warnings.warn(f"the personal models were not tested: {in_short(error)}", stacklevel=2)


def save_alone_tests(job: Job, fleet: Fleet, stage: RunFolder, is_lead: bool) -> None:
    """Store how the networks of a baseline do on the own samples, where its run has personal models.

    All processes take part. Other stages than a baseline store nothing."""
    has_named_owners = job.owners is not None or len(job.shards) == 1  # a real owner's baseline has one worker
    if not stage.is_alone or not wants_personal_models(job, has_named_owners):
        return
    try:
        owner_fit.check_personal_task(job)
    except NoPersonalModel:
        return
    rows_ND = fleet.collect(fleet.rows_RD)
    if is_lead:
        write_own_tests(stage, measure_networks_alone(job, rows_ND.to(fleet.rows_RD.device)))


def measure_personal_models(
    job: Job, model_1D: Tensor, owners: Sequence[Owner], fits: Mapping[str, PersonalFit]
) -> Arrays:
    """Return the arrays of a run's ``own_tests.npz``."""
    test_ids = find_test_ids(job, owners)
    simple_names = [""] * len(owners)
    held_out_loss_N = np.full(len(owners), np.nan)
    arrays = start_arrays(job, test_ids, ("together", "simple", "personal"))
    for number, ids_k in enumerate(test_ids.values()):
        if not len(ids_k):
            continue
        outputs_kC = compute_outputs(job.engine, model_1D, job.test_samples, ids_k)[0]
        record_outputs(job, arrays, "together", ids_k, outputs_kC)
        fit = fits.get(owners[number].name) if number < len(owners) else None
        if fit is None:
            continue
        outputs = owner_fit.compute_personal_outputs(job, model_1D, fit.model, ids_k)
        record_outputs(job, arrays, "personal", ids_k, outputs.personal_mC)
        if fit.model.simple is not None and outputs.simple_mC is not None:
            record_outputs(job, arrays, "simple", ids_k, outputs.simple_mC)
            simple_names[number] = fit.model.simple.name
            held_out_loss_N[number] = fit.simple_loss
    return arrays | {
        "names": np.array(list(test_ids)),
        "simple_names": np.array(simple_names),
        "held_out_loss": held_out_loss_N,
        "has_named_owners": np.array(job.owners is not None or len(owners) == 1),
        "can_train_alone": np.array(job.config.protocol != "ridge" and job.config.num_workers > 1),
    }


def measure_networks_alone(job: Job, rows_ND: Tensor) -> Arrays:
    """Return the arrays of a baseline's ``own_tests.npz``."""
    owners = list_owners(job)
    test_ids = find_test_ids(job, owners)
    arrays = start_arrays(job, test_ids, ("network",))
    held_out_losses = []
    for owner, val_ids in zip(owners, find_validation_ids(job, owners), strict=True):
        model_1D = rows_ND[owner.worker][None]
        ids_k = test_ids[owner.name]
        if len(ids_k):
            outputs_kC = compute_outputs(job.engine, model_1D, job.test_samples, ids_k)[0]
            record_outputs(job, arrays, "network", ids_k, outputs_kC)
        held_out_losses.append(bound_validation_loss(job, model_1D, val_ids))
    return arrays | {"held_out_loss": np.array(held_out_losses)}


def bound_validation_loss(job: Job, model_1D: Tensor, ids_k: Tensor) -> float:
    """Return a network's loss on these validation samples plus its standard error; NaN where they are too few.

    The simple model is validated on all of an owner's samples, but the network on a few, so it could win by luck."""
    if len(ids_k) < FEWEST_TO_COMPARE:
        return np.nan
    outputs_kC = compute_outputs(job.engine, model_1D, job.samples, ids_k)[0].cpu().double()
    targets_k, weights_k = owner_fit.read_targets(job.samples, ids_k)
    if job.dataset.task.one_class:
        losses_k = weights_k * torch.nn.functional.cross_entropy(outputs_kC, targets_k, reduction="none")
    else:
        losses_k = (outputs_kC - targets_k).square().nanmean(1)
    return float(losses_k.mean() + losses_k.std() / len(ids_k) ** 0.5)


# ---- the result of each test sample -------------------------------------------------------------------


def start_arrays(job: Job, test_ids: Mapping[str, Tensor], models: Sequence[str]) -> Arrays:
    """Return the owner of each test sample (-1 for none), its number of known targets, and unknown results."""
    targets_m = job.dataset.test_targets_m
    owner_m = np.full(len(targets_m), -1)
    for number, ids_k in enumerate(test_ids.values()):
        owner_m[ids_k.numpy()] = number
    known_m = np.ones(len(targets_m)) if job.dataset.task.one_class else targets_m[:, 0].isfinite().sum(1).numpy()
    arrays = {"owner": owner_m, "known": known_m}
    for model in models:
        arrays[f"{model}_loss"] = np.full(len(targets_m), np.nan)
        arrays[f"{model}_score"] = np.full(len(targets_m), np.nan)
    return arrays


def record_outputs(job: Job, arrays: Arrays, model: str, ids_k: Tensor, outputs_kC: Tensor) -> None:
    """Enter a model's loss on each sample, and its score: 1 for the right class, or the sum of squared errors."""
    samples, task = job.test_samples, job.dataset.task
    device = samples.targets_n.device
    losses_k = samples.task.losses(outputs_kC.to(device)[None], samples.targets_n[ids_k.to(device)][None])[0]
    predicted_k = task.predicted(outputs_kC.cpu()).numpy()
    targets_k = job.dataset.test_targets_m[ids_k].numpy()
    scores_k = predicted_k == targets_k if task.one_class else np.nansum((predicted_k - targets_k[:, 0]) ** 2, axis=1)
    arrays[f"{model}_loss"][ids_k.numpy()] = losses_k.detach().cpu().numpy()
    arrays[f"{model}_score"][ids_k.numpy()] = scores_k


# ---- which samples are an owner's own -----------------------------------------------------------------


def find_test_ids(job: Job, owners: Sequence[Owner]) -> dict[str, Tensor]:
    """Return the ids of each owner's test samples: first for these owners, then for those that have not trained."""
    names = [owner.name for owner in owners]
    if job.owners is None:
        return dict(zip(names, deal_samples(job, owners, job.dataset.test_targets_m), strict=True))
    return {name: torch.from_numpy(ids) for name, ids in group_test_ids(job.dataset.test_owners, names).items()}


def find_validation_ids(job: Job, owners: Sequence[Owner]) -> list[Tensor]:
    """Return the ids of each owner's validation samples."""
    if job.owners is None:
        return [job.val_ids[places] for places in deal_samples(job, owners, job.dataset.targets_n[job.val_ids])]
    return [owner.ids[torch.isin(owner.ids, job.val_ids)] for owner in owners]


def deal_samples(job: Job, owners: Sequence[Owner], targets_m: Tensor) -> list[Tensor]:
    """Deal held-out samples to workers, so that each gets its own mix of classes. Return the places of each one's.

    A class, or a range of regression targets, is shared in proportion to the workers' samples of it."""
    data = job.dataset
    stratum_n, stratum_m = data.task.strata(torch.cat([data.targets_n, targets_m])).split(
        [len(data.targets_n), len(targets_m)]
    )
    num_strata = int(torch.cat([stratum_n, stratum_m]).max()) + 1
    count_NS = torch.stack([stratum_n[owner.ids].bincount(minlength=num_strata) for owner in owners])
    generator = torch.Generator().manual_seed(0)
    owner_m = torch.zeros(len(targets_m), dtype=torch.int64)
    for stratum in stratum_m.unique():
        places_k = (stratum_m == stratum).nonzero()[:, 0]
        count_N = count_NS[:, stratum] if count_NS[:, stratum].any() else count_NS.sum(1)
        end_N = count_N.double().cumsum(0) / count_N.sum()
        position_k = (torch.randperm(len(places_k), generator=generator).double() + 0.5) / len(places_k)
        owner_m[places_k] = torch.searchsorted(end_N, position_k)
    return [(owner_m == number).nonzero()[:, 0] for number in range(len(owners))]
