"""A cut record and a full disk are named in one line."""

import errno
import os
import shutil

import pytest

import decentralized as dl
from decentralized.storage.folder_reader import RunFolder
from decentralized.utils.errors import DamagedFile
from decentralized.utils.process.command import command
from decentralized.utils.process.lock import locked


@pytest.mark.parametrize("kept_share", [0, 0.5, 0.99])
def test_cut_metrics_are_damaged_only_in_a_finished_stage(finished_run, tmp_path, kept_share):
    stage = RunFolder(shutil.copytree(finished_run / "stage1", tmp_path / "stage1"))
    whole = stage.read_evaluations()
    text = stage.metrics_path.read_text()
    stage.metrics_path.write_text(text[: int(kept_share * len(text))])
    for read in (stage.read_evaluations, lambda: dl.Run(tmp_path).history):
        with pytest.raises(DamagedFile, match=r"metrics.jsonl is damaged \(it ends at round"):
            read()
    stage.summary_path.unlink()
    assert len(stage.read_log()) < len(whole)


def fail_on_full_disk(*_):
    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def test_a_full_disk_says_what_to_do_and_other_errors_do_not(tmp_path, capsys):
    assert command(fail_on_full_disk)([]) == 2
    assert "No space left on device; free some disk space" in capsys.readouterr().err
    assert command(lambda _: (tmp_path / "missing").read_text())([]) == 2
    assert "disk" not in capsys.readouterr().err.replace(str(tmp_path), "")


def test_a_lock_needs_no_disk_space(tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(os, "write", fail_on_full_disk)
        with locked(tmp_path), pytest.raises(ValueError, match="in use by another process"), locked(tmp_path):
            pass
