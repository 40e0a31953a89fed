"""Scoring that was interrupted continues, with the same scores to the bit."""

import pytest
import torch

from decentralized.attribution.method import score_samples
from decentralized.scoring import score_cache, stage1
from decentralized.scoring.stage1 import open_stage1
from decentralized.storage import tensor_files as unfinished
from decentralized.storage.tensor_files import Unfinished
from decentralized.utils.config.pruning_flags import PruningConfig
from tests.runs import digits_job, recorded

SMALL = dict(max_train=200, batch_size=16, epochs=3)


class OftenSaved(Unfinished):
    """Save each second state, not one a minute."""

    calls = 0

    def save_when_due(self, collect_state):
        self.calls += 1
        self._due = 0.0 if self.calls % 2 == 0 else float("inf")
        super().save_when_due(collect_state)


def interrupt_after(ticks):
    """Return a progress that ends the scoring as Ctrl-C does."""
    seen = []

    def progress(count):
        seen.append(count)
        if sum(seen) >= ticks:
            raise KeyboardInterrupt

    return progress


@pytest.mark.slow
@pytest.mark.parametrize(
    "settings",
    [
        dict(momentum=0.9),
        dict(optimizer="adamw", lr=0.01, protocol="diloco", local_steps=3),
        dict(protocol="tracking", mode="exponential_one_peer"),
        dict(protocol="d2"),
        dict(protocol="scaffold"),
    ],
    ids=["gossip", "diloco", "tracking", "d2", "scaffold"],
)
def test_scores_are_the_same_after_an_interruption(settings, tmp_path):
    job = digits_job(**SMALL, **settings, model="mlp_tiny")
    expected_n, whole = score_samples("cascade", recorded(job)), []
    score_samples("cascade", recorded(job), progress=whole.append)
    run = recorded(job)
    run.unfinished = OftenSaved(tmp_path / "state")
    with pytest.raises(KeyboardInterrupt):
        score_samples("cascade", run, progress=interrupt_after(0.75 * sum(whole)))
    again, ticks = recorded(job), []
    again.unfinished = Unfinished(tmp_path / "state")
    stop = int(again.unfinished.read()["stop"])
    assert 0 < stop < run.num_steps
    assert torch.equal(score_samples("cascade", again, progress=ticks.append), expected_n)
    assert sum(ticks) == sum(whole)  # the bar ends where it should


def test_a_damaged_state_is_not_used(tmp_path, monkeypatch):
    monkeypatch.setattr(unfinished, "PAUSE", 0.0)
    kept = Unfinished(tmp_path / "state")
    assert kept.read() is None
    kept.save_when_due(lambda: {"rows": torch.arange(1000.0)})
    assert torch.equal(kept.read()["rows"], torch.arange(1000.0))
    content = bytearray(kept.path.read_bytes())
    content[-5] ^= 1
    kept.path.write_bytes(content)
    assert kept.read() is None
    kept.path.write_bytes(content[:500])
    assert kept.read() is None


def test_tensors_may_share_memory(tmp_path, monkeypatch):
    monkeypatch.setattr(unfinished, "PAUSE", 0.0)
    kept, rows = Unfinished(tmp_path / "state"), torch.arange(12.0).view(3, 4)
    kept.save_when_due(lambda: {"rows": rows, "same": rows, "part": rows[:, 1:], "last": rows[2]})
    state = kept.read()
    assert torch.equal(state["same"], rows) and torch.equal(state["part"], rows[:, 1:])
    assert torch.equal(state["last"], rows[2])


def test_a_state_is_saved_when_it_is_due(tmp_path, monkeypatch):
    kept = Unfinished(tmp_path / "state")
    kept.save_when_due(lambda: pytest.fail("it is too early"))
    monkeypatch.setattr(unfinished, "PAUSE", 0.0)
    kept = Unfinished(tmp_path / "state")
    kept.save_when_due(lambda: {"rows": torch.zeros(1)})
    assert kept.path.exists()


@pytest.mark.slow
def test_an_interrupted_command_continues_its_scores(tmp_path, monkeypatch):
    monkeypatch.setattr(score_cache, "Unfinished", OftenSaved)
    flags = dict(SMALL, model="mlp", num_workers=3, quiet=True, plots=False)
    expected_n, _ = stage1.load_scores(open_stage1(PruningConfig(**flags, results_dir=str(tmp_path / "a"))), "cascade")
    config = PruningConfig(**flags, results_dir=str(tmp_path / "b"))
    opened, real = open_stage1(config), score_cache.score_samples
    monkeypatch.setattr(score_cache, "score_samples", lambda *args: real(*args[:3], interrupt_after(60)))
    with pytest.raises(KeyboardInterrupt):
        stage1.load_scores(opened, "cascade")
    assert len(list(opened.folder.rglob("*.unfinished"))) == 1
    monkeypatch.setattr(score_cache, "score_samples", real)
    scores_n, path = stage1.load_scores(open_stage1(config), "cascade")
    assert torch.equal(scores_n, expected_n)
    assert path.name == "cascade.zarr"
    assert not list(opened.folder.rglob("*.unfinished"))
