"""Apply ``--corrections`` to the split of a run."""

from __future__ import annotations

from decentralized.data.core.applied_corrections import Corrections
from decentralized.extras.corrections.corrected_data import apply_corrections, remove_left_out
from decentralized.extras.corrections.correction_file import read_corrections
from decentralized.extras.corrections.matching import match_corrections
from decentralized.training.core.data_split import DataSplit, say_samples
from decentralized.training.core.validation_set import advise_more_validation
from decentralized.utils.args import Config
from decentralized.utils.errors import UsageError


def apply_to_split(config: Config, split: DataSplit) -> DataSplit:
    """Return the split with the corrections of the flag's file, and say which samples it names."""
    corrections = match_corrections(read_corrections(str(config.corrections)), split.dataset)
    corrected = correct_split(split, corrections)
    is_corrected_s = corrections.is_changed_s | corrections.is_left_out_s
    say_samples(config, "corrections", is_corrected_s.nonzero()[0].tolist(), split.dataset)
    return corrected


def correct_split(split: DataSplit, corrections: Corrections) -> DataSplit:
    """Return the split with the new labels, and without the samples that are left out."""
    dataset = apply_corrections(split.dataset, corrections)
    shards = [remove_left_out(shard, corrections) for shard in split.shards]
    for k, shard in enumerate(shards):
        if len(shard) == 0:
            name = dataset.owners.names[split.owners[k]] if split.owners and dataset.owners else f"worker {k}"
            raise UsageError(f"--corrections leaves out all samples of {name}: keep some.")
    val_ids = remove_left_out(split.val_ids, corrections)
    if len(val_ids) == 0:
        advice = advise_more_validation(dataset)
        raise UsageError(f"--corrections leaves out all validation samples: keep some, or {advice}.")
    corruption = split.corruption
    if corruption:  # a label that was flipped on purpose and then corrected is no longer one to find
        is_corrected_s = corrections.is_changed_s | corrections.is_left_out_s
        corruption = corruption | {"flipped": [i for i in corruption["flipped"] if not is_corrected_s[i]]}
    train_ids = remove_left_out(split.train_ids, corrections)
    return DataSplit(
        dataset, train_ids, val_ids, shards, split.owners, corruption,
        corrections=corrections, all_test_inputs=split.dataset.test_inputs_m, has_direction=split.has_direction,
    )  # fmt: skip
