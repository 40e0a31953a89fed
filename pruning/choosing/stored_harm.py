"""Run the test of harm (attribution/harm.py) on a simulated run, and store its result.

Legend: n samples of the data set, m training samples with a weight, C classes.
"""

from __future__ import annotations

from typing import Any

import numpy as np
import pandas as pd
import torch
from torch import Tensor

from decentralized.attribution import harm
from decentralized.attribution.harm import Harm, HarmTest
from decentralized.attribution.method import has_own_test, weigh_workers
from decentralized.labels.checked_run import prepare_check
from decentralized.labels.checked_samples import has_picked_checks
from decentralized.labels.record_store import load_record, read_parts, store_parts
from decentralized.labels.sample_record import SampleRecord
from decentralized.pruning.rules.influential import measure_sizes
from decentralized.scoring.method_limits import select_options
from decentralized.scoring.score_cache import load_fold_influences, locate_folds, must_renew
from decentralized.scoring.shard_weights import weigh_shards
from decentralized.scoring.stage1 import Stage1
from decentralized.storage.pruning_sentences import UNSCORED
from decentralized.training.protocols import load_protocol
from decentralized.utils.digest import digest_json, digest_tensors
from decentralized.utils.errors import UsageError
from decentralized.utils.influence import join_parameters, load_curvature
from decentralized.utils.process.progress import say_once
from decentralized.utils.registry import DIFFICULTIES, Share, get_selection_entry, is_baseline

# On the digits with 143 validation samples, IF missed every confusion after 32 steps, and kfac none. After 60, both
# found all.
FEW_STEPS, ENOUGH_FOR_KFAC = range(30, 60), 140


def list_weighted_samples(stage1: Stage1) -> Tensor:
    """Return the ids [m] of the training samples that count in the loss."""
    ids = stage1.job.train_ids
    return ids[stage1.job.sample_weights_n[ids] > 0]


def find_tested(stage1: Stage1) -> np.ndarray:
    """Return which samples [m] have a class that occurs in the validation set. Any other class can only harm it."""
    labels_n = stage1.job.dataset.targets_n
    return torch.isin(labels_n[list_weighted_samples(stage1)], labels_n[stage1.run.val_ids]).numpy()


def load_harm(stage1: Stage1, method: str = "if") -> Harm:
    """Return the result of the test of harm for a method. What it needs is computed once, and stored."""
    name = name_test(stage1, method)
    stored = None if must_renew(stage1, name) else read_parts(stage1).get(name)
    return Harm(**stored) if stored else make_test(stage1, method)


def record_harm(stage1: Stage1, scored: Stage1, method: str, scores_n: Tensor) -> SampleRecord:
    """Return the record of stage 1 with a method's harm. For most methods, IF says how many samples harm and help."""
    ids_m = list_weighted_samples(scored).numpy()
    if not has_sign(method) or not has_fair_validation(stage1):
        marks = Harm.none(len(ids_m))
    elif has_folds(method):
        marks = load_harm(scored, method)
    else:
        marks = harm.mark_by_scores(load_harm(scored), scores_n.numpy()[ids_m], find_tested(scored))
    return load_record(stage1, is_pruning=True).add_harm(stage1.label(method), ids_m, marks)


def has_folds(method: str) -> bool:
    """Return whether a method has its own test of harm, from which its sizes come. Others have absolute scores."""
    return method == "if" or has_own_test(method)


def has_fair_validation(stage1: Stage1) -> bool:
    """Return whether the validation samples can show harm. Against hand-picked ones, right labels look harmful."""
    return not has_picked_checks(prepare_check(stage1))


def load_fold_statistics(stage1: Stage1, method: str) -> pd.DataFrame:
    """Return each sample's influences on the folds of that test, as their mean, its standard error, and their ``size``.
    With too few folds, the table has no columns."""
    name = name_test(stage1, method)
    if must_renew(stage1, name) or f"statistics of {name}" not in read_parts(stage1):
        make_test(stage1, method)
    stored = read_parts(stage1).get(f"statistics of {name}", {})
    columns = {column: stored[column] for column in ("influence", "influence_error", "size") if column in stored}
    ids_m = list_weighted_samples(stage1)
    if name == name_if_test(stage1):  # kfac's influences have their weights already
        weights_N = weigh_shards(stage1.config, stage1.run.shard_sizes_N.tolist())
        weights_m = weights_N[stage1.run.worker_of_n[ids_m].numpy()]
        columns = {column: values_m * weights_m for column, values_m in columns.items()}
    return pd.DataFrame(columns, index=ids_m.numpy())


def name_test(stage1: Stage1, method: str) -> str:
    """Return the name of a method's test in the record's file."""
    if has_own_test(method) and has_one_model(stage1):
        return locate_folds(stage1, method, stage1.run.val_ids, select_options(stage1.config)).stem
    return name_if_test(stage1)


def make_test(stage1: Stage1, method: str) -> Harm:
    """Make the test of harm, and store its marks and the statistics of the influences."""
    if has_own_test(method) and has_one_model(stage1):
        influences_mG = load_fold_influences(stage1, method)[:, list_weighted_samples(stage1)].T.numpy()
        is_counted_m = np.ones(len(influences_mG), bool)
        result = harm.examine_influences(influences_mG, len(stage1.run.val_ids), find_tested(stage1), is_counted_m)
    else:
        try:
            result = examine_run(stage1)
        except UsageError as error:
            say_once(f"no sample counts as harmful, because that test cannot be made: {error}")
            return Harm.none(len(list_weighted_samples(stage1)))
    marks = Harm(result.is_harmful_m, result.is_helpful_m)
    influences_mG = result.influences_mG
    statistics: dict[str, Any] = {"folds": influences_mG.shape[1]}
    if statistics["folds"] >= harm.FEWEST_FOLDS:
        statistics["influence"] = influences_mG.mean(1)
        statistics["influence_error"] = influences_mG.std(1, ddof=1) / statistics["folds"] ** 0.5
        statistics["size"] = measure_sizes(influences_mG)
    name = name_test(stage1, method)
    store_parts(stage1, {name: marks._asdict(), f"statistics of {name}": statistics})
    return marks


def has_one_model(stage1: Stage1) -> bool:
    """Tell whether there is a model to test: the workers average theirs, or ``--target`` names one."""
    return load_protocol(stage1.config).has_consensus(stage1.job) or stage1.config.target.startswith("worker")


def name_if_test(stage1: Stage1) -> str:
    """Return the name of IF's test in the record's file."""
    digest = digest_json([stage1.final_state, stage1.config.target, digest_tensors({"ids": stage1.run.val_ids})])
    return f"harm-{digest[:12]}"


def examine_run(stage1: Stage1) -> HarmTest:
    """Test the samples on the last layer of a run's model. Raise UsageError in a run without IF."""
    job, protocol = stage1.job, load_protocol(stage1.config)
    if not protocol.has_steps:
        raise UsageError(f"--protocol {stage1.config.protocol} makes no steps.")
    if not has_one_model(stage1):
        raise UsageError("the workers do not average their models.")
    layer = stage1.run.last_layer(weigh_workers(stage1.run.num_workers, stage1.config.target))
    layer_CA = harm.complete_layer(join_parameters(layer.head))
    if len(layer_CA) != job.dataset.task.num_outputs or layer.train_features.shape[:-1] != job.train_ids.shape:
        raise UsageError("the last linear layer does not give the outputs of the network.")
    is_counted = job.sample_weights_n[job.train_ids].numpy() > 0
    is_wide = len(layer_CA) > harm.WIDE_LAYER
    result = harm.find_harmful_samples(
        layer_CA,
        layer.train_features,
        layer.train_targets,
        layer.val_features,
        layer.val_targets,
        class_weights_C=job.samples.task.weights(torch.arange(len(layer_CA), device=layer_CA.device)),
        residuals_mC=layer.train_residuals[:],
        is_counted_m=is_counted,
        team=harm.Team(job.config.seed, harm.FOLDS_OF_WIDE_LAYER if is_wide else harm.MOST_FOLDS),
        curvature=load_curvature(layer) if layer.head.out_features > 1 else None,
    )
    return HarmTest(result.is_found, *(values[is_counted] for values in result[1:]))


def ignores_sign(stage1: Stage1, method: str, share: Share) -> bool:
    """Return whether a method and its negative would keep the same samples."""
    entry = get_selection_entry(stage1.choose_selection(share))
    if entry.has_harm_test and has_sign(method) and has_fair_validation(stage1):
        return not np.any(load_harm(stage1, method))
    return entry.ignores_sign


def finds_harmful_samples(stage1: Stage1, method: str) -> bool:
    """Return whether a method calls any sample harmful. If not, ``auto`` removes only wrong labels."""
    return has_sign(method) and has_fair_validation(stage1) and bool(np.any(load_harm(stage1, method).is_harmful_m))


def explain_missing_harm(stage1: Stage1, method: str, share: Share) -> dict[str, list[str]]:
    """Return what records say where the test of harm has found nothing for a pruning, which then ignores the sign of
    the scores."""
    if method in UNSCORED or share == 1 or not has_sign(method):
        return {}
    if not get_selection_entry(stage1.choose_selection(share)).has_harm_test:
        return {}
    if not has_fair_validation(stage1):
        return {"no_harm": ["no sample counts as harmful, because the trusted samples seem picked by hand"]}
    if np.any(load_harm(stage1, method)):
        return {}
    v = len(stage1.run.val_ids)
    is_possible = has_one_model(stage1) if has_own_test(method) else name_if_test(stage1) in read_parts(stage1)
    lines = harm.describe_no_harm(v, is_tested=v >= harm.FEWEST_FOLDS and is_possible)
    if is_possible and not has_own_test(method):
        is_measured = stage1.run.num_steps in FEW_STEPS and v >= ENOUGH_FOR_KFAC
        remedy = "--pruning_algorithm kfac, or more --epochs" if is_measured else "more --epochs"
        lines += describe_few_steps(stage1.run.num_steps, remedy)
    if stage1.config.prune_steps > 1:
        lines[0] = f"in the first step, {lines[0]}"
    return {"no_harm": lines}


def describe_few_steps(steps: int, remedy: str) -> list[str]:
    """Return a line if the training was too short for IF's test of harm."""
    return [f"after so few steps, this test often misses harm: use {remedy}"] if steps < FEW_STEPS.stop else []


def has_sign(method: str) -> bool:
    """Return whether the scores of a method tell harm from help. Those of difficulty do not."""
    return not (method in DIFFICULTIES and is_baseline(method))
