"""Class weights count the samples that the user lists, in both stages. A mask is no list."""

import dataclasses

import pytest
import torch

from decentralized.storage.upgrade import upgrade_settings
from decentralized.training.setup.build import build
from decentralized.utils.args import Config
from decentralized.utils.config.parser import parse
from decentralized.utils.errors import UsageError
from tests.command import prune

pytestmark = pytest.mark.filterwarnings("ignore:.*(not training samples|same prediction|guessing|unreliable)")
BALANCED = "--model linear --num_workers 2 --class_weights balanced --quiet"


def configure(flags):
    return parse(Config, flags.split(), "")


def as_older_run(config):
    return dataclasses.replace(config, recorded_reading=upgrade_settings(config.to_json(), 20)["recorded_reading"])


def weigh_classes(job):
    return job.samples.task.weight_C


def save_ids(file, ids):
    file.write_text("".join(f"{i}\n" for i in ids))
    return file


@pytest.fixture(scope="module")
def whole():
    return build(configure(BALANCED))


@pytest.fixture
def lists(whole, tmp_path):
    """Return two ways to leave out most samples of the digits 5 to 9."""
    ids = whole.train_ids
    is_kept = (whole.dataset.targets_n[ids] < 5) | (ids % 5 == 0)
    chosen = {"keep_samples": ids[is_kept], "drop_samples": ids[~is_kept]}
    return {flag: f"--{flag} {save_ids(tmp_path / f'{flag}.txt', one.tolist())}" for flag, one in chosen.items()}


@pytest.mark.parametrize("flag", ["keep_samples", "drop_samples"])
def test_weights_balance_the_listed_samples_unless_the_run_is_older(whole, lists, flag):
    config = configure(f"{BALANCED} {lists[flag]}")
    job = build(config)
    total_C = weigh_classes(job) * job.dataset.targets_n[job.train_ids].bincount()
    assert total_C.tolist() == pytest.approx([len(job.train_ids) / 10] * 10)
    assert torch.equal(weigh_classes(build(config, kept_ids=job.train_ids[::2])), weigh_classes(job))
    assert torch.equal(weigh_classes(build(as_older_run(config))), weigh_classes(whole))


@pytest.mark.slow
def test_stage_2_keeps_the_weights_until_its_record_gets_another_list(lists, tmp_path):
    flags = f"--class_weights balanced {lists['keep_samples']} --pruning_algorithm random --train_ratio 0.5"
    folder = prune(tmp_path, *flags.split())
    first, second = (f"--config {folder / stage / 'config.json'}" for stage in ("stage1", "stage2_random_0.5"))
    assert torch.equal(weigh_classes(build(configure(second))), weigh_classes(build(configure(first))))
    assert not configure(f"{second} {lists['drop_samples']}").stage1_class_weights


def test_a_mask_is_refused_unless_the_run_is_older(tmp_path):
    config = configure(f"{BALANCED} --drop_samples {save_ids(tmp_path / 'mask.txt', [0, 1, 1, 0])}")
    with pytest.raises(UsageError, match="only zeros and ones"):
        build(config)
    two_ids = configure(f"{BALANCED} --drop_samples {save_ids(tmp_path / 'ids.txt', [0, 1])}")
    assert torch.equal(build(as_older_run(config)).train_ids, build(two_ids).train_ids)
