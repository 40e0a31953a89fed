"""The one writer and reader of tensor files."""

import math
import os

import pytest
import torch

from decentralized.storage.tensor_files import PRIVATE, SHARED, read_tensor_file, write_tensor_file
from decentralized.utils.files import remove_leftovers


def test_views_of_one_tensor_come_back_with_the_metadata(tmp_path):
    whole = torch.arange(6.0).view(2, 3)
    write_tensor_file(tmp_path / "file", {"whole": whole, "tied": whole, "column": whole[:, 1]}, {"by": "toy"})
    tensors, metadata = read_tensor_file(tmp_path / "file")
    assert metadata == {"by": "toy"} and tensors["tied"].equal(whole) and tensors["column"].tolist() == [1, 4]
    assert read_tensor_file(tmp_path / "file", lambda said: said["by"] == "another") == ({}, metadata)
    (tmp_path / "file").write_bytes(b"torn")
    with pytest.raises(ValueError, match="header"):
        read_tensor_file(tmp_path / "file")


@pytest.mark.parametrize(("mode", "expected"), [(PRIVATE, 0o600), (SHARED, 0o640)])
def test_a_file_has_its_mode_less_the_umask(tmp_path, mode, expected):
    before = os.umask(0o027)
    try:
        write_tensor_file(tmp_path / "file", {"one": torch.ones(1)}, mode=mode)
    finally:
        os.umask(before)
    assert (tmp_path / "file").stat().st_mode & 0o777 == expected


def test_what_a_kill_leaves_of_safetensors_is_removed(tmp_path):
    for name in (".tmpQhKZ8b", ".tmp_notes", "tmpQhKZ8b"):
        (tmp_path / name).touch()
    remove_leftovers(tmp_path, before=math.inf)
    assert {path.name for path in tmp_path.iterdir()} == {".tmp_notes", "tmpQhKZ8b"}
