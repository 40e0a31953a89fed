"""Downloads continue where they broke off, and copies that are there already make them needless."""

import hashlib
import random
import ssl
import sys
from urllib.error import URLError

import pandas as pd
import pytest

from decentralized.data.readers import downloads
from decentralized.data.readers.downloads import download_file
from decentralized.utils.errors import UsageError
from tests.data.exports import count_parts, encode_picture, read, said, save

CONTENT = random.Random(0).randbytes(1000)
CLASSES = {"cifar10": 10, "cifar100": 100, "svhn": 10, "tinyimagenet": 200}


def download(server, folder):
    server.files.setdefault("archive", CONTENT)
    download_file(server.url + "archive", folder / "archive", hashlib.md5(CONTENT).hexdigest(), progress=False)
    assert [file.read_bytes() for file in folder.iterdir()] == [CONTENT]


def save_hub_copy(folder, classes, pattern="{}-00000-of-00001.parquet", splits=("train", "test")):
    pytest.importorskip("pyarrow")
    rows = pd.DataFrame({"img": [encode_picture(k % 3) for k in range(classes)], "label": range(classes)})
    for split in splits:
        save(folder / pattern.format(split), rows)
    return folder


def test_a_download_continues_as_long_as_bytes_arrive(server, tmp_path):
    server.breaks = [200, 0, 200, 200, 0, 0, 200]
    download(server, tmp_path)
    assert server.starts == [0, 200, 200, 400, 600, 600, 600, 800]


@pytest.mark.parametrize("has_ranges, breaks", [(True, [300, 0, 0, 0]), (False, [300, 100, 300, 200])])
def test_the_next_command_continues_a_failed_download(server, tmp_path, has_ranges, breaks):
    server.has_ranges = has_ranges
    server.breaks = list(breaks)
    with pytest.raises(OSError, match="broke off .300 bytes are kept"):
        download(server, tmp_path)
    assert not (tmp_path / "archive").exists()
    download(server, tmp_path)
    assert server.starts == [0, 300, 300, 300, 300]


@pytest.mark.parametrize("name", ["archive", ".archive.part"])
@pytest.mark.parametrize(
    "beginning, starts",
    [(CONTENT, []), (CONTENT[:400], [400]), (b"wrong", [5, 0]), (CONTENT * 2, [2000, 0]), (b"", [0])],
    ids=["whole", "cut off", "wrong", "too long", "empty"],
)
def test_earlier_bytes_are_used_if_they_are_right(server, tmp_path, name, beginning, starts):
    (tmp_path / name).write_bytes(beginning)
    download(server, tmp_path)
    assert server.starts == starts


@pytest.mark.parametrize(
    "answers, start",
    [
        ([(200, {"Content-Length": 4}, b"soon")], 900),
        ([(200, {}, b"soon")], 900),
        ([(200, {}, b"soon" * 240)], 900),
        ([(206, {}, CONTENT[900:])], 900),
        ([(206, {"Content-Range": "bytes 100-103/*"}, b"soon")], 900),
        ([(200, {"Content-Length": 4000}, b"soon" * 1000)], 900),
        ([(200, {"Content-Type": "text/html"}, b"soon" * 1000)], 900),
        ([(416, {}, b""), (200, {"Content-Length": 4}, b"soon")], 900),
        ([(200, {}, CONTENT[:950])], 950),
        ([(206, {"Content-Range": "bytes 900-949/*"}, CONTENT[900:950])], 950),
        ([(206, {"Content-Range": "bytes 950-999/1000"}, CONTENT[950:])], 900),
    ],
)
def test_no_odd_answer_costs_the_kept_bytes(server, tmp_path, answers, start):
    (tmp_path / ".archive.part").write_bytes(CONTENT[:900])
    server.answers = list(answers)
    download(server, tmp_path)
    assert server.starts[len(answers) :] == [start]


def test_a_wrong_first_answer_and_surplus_bytes_do_no_harm(server, tmp_path):
    server.answers = [(200, {}, b"soon")]
    download(server, tmp_path / "first")
    server.answers = [(206, {"Content-Range": "bytes 0-999/1000"}, CONTENT + b"more")]
    download(server, tmp_path / "second")
    assert server.starts == [0, 4, 0, 0]


def test_a_file_of_another_size_is_not_appended(server, tmp_path, monkeypatch):
    monkeypatch.setitem(downloads.SIZES, hashlib.md5(CONTENT).hexdigest(), 1000)
    (tmp_path / ".archive.part").write_bytes(CONTENT[:900])
    server.files["archive"] = bytes(2000)
    with pytest.raises(OSError, match="the original has 1,000 .900 bytes are kept"):
        download(server, tmp_path)
    assert server.pauses == [4, 16]


def test_a_whole_file_with_a_wrong_byte_begins_again(server, tmp_path):
    (tmp_path / "archive").write_bytes(bytes(1000))
    server.breaks = [400] * 3
    download(server, tmp_path)
    assert server.starts[-3:] == [0, 400, 800]


def test_a_busy_server_says_how_long_to_wait(server, tmp_path, monkeypatch):
    monkeypatch.setattr(downloads, "time", lambda: 0)
    server.answers = [(503, {"Retry-After": wait}, b"") for wait in ("86400", "30", "Thu, 01 Jan 1970 00:01:00 GMT")]
    with pytest.raises(OSError, match="503"):
        download(server, tmp_path)
    download(server, tmp_path)
    assert server.pauses == [30, 60]


def test_another_file_than_the_original_is_refused(server, tmp_path):
    server.files["archive"] = b"please log in"
    with pytest.raises(OSError, match="MD5"):
        download(server, tmp_path)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("mirrored", [CONTENT, CONTENT[::-1], None], ids=["right", "changed", "missing"])
def test_a_mirror_serves_only_if_it_has_the_original(server, tmp_path, mirrored):
    md5 = hashlib.md5(CONTENT).hexdigest()
    downloads.MIRRORS[md5] = server.url + "mirrored"
    if mirrored != CONTENT:
        server.files["archive"] = CONTENT
    if mirrored:
        server.files["mirrored"] = mirrored
    downloads.download_published("cifar10", tmp_path, [(server.url + "archive", tmp_path / "archive", md5)], False)
    assert [file.read_bytes() for file in tmp_path.iterdir()] == [CONTENT]


def test_both_cifars_have_a_mirror():
    from decentralized.utils.torchvision_shim import torchvision

    for source in (torchvision.datasets.CIFAR10, torchvision.datasets.CIFAR100):
        assert downloads.MIRRORS[source.tgz_md5].endswith(source.filename)


@pytest.mark.parametrize("name", CLASSES)
def test_the_copy_of_the_hub_is_named_and_then_used(server, tmp_path, capsys, name):
    folder = tmp_path / "hub"
    with pytest.raises(UsageError, match=f"could not download {name}.*404"):
        read(folder, name, download=True)
    assert f"--repo-type dataset --local-dir {folder}" in capsys.readouterr().err
    save_hub_copy(folder / "data", CLASSES[name])
    (folder / "train_32x32.mat").touch()  # of a download that was given up
    assert read(folder, name, download=True).task.num_outputs == CLASSES[name]
    assert server.starts == [0]


@pytest.mark.parametrize("inner, classes", [("pets", 3), ("mnist", 10), ("CIFAR-10/plain_text", 10)])
def test_other_data_in_the_folder_do_not_replace_a_download(server, tmp_path, inner, classes):
    save_hub_copy(tmp_path / "all" / inner, classes)
    with pytest.raises(UsageError, match="could not download svhn"):
        read(tmp_path / "all", "svhn", download=True)


@pytest.mark.parametrize("is_download", [False, True])
@pytest.mark.parametrize("name", [*CLASSES, "imagefolder", "audiofolder"])
def test_a_missing_pyarrow_is_named(server, tmp_path, monkeypatch, name, is_download):
    folder = save_hub_copy(tmp_path / "hub", 10)
    monkeypatch.setitem(sys.modules, "pyarrow", None)
    with pytest.raises(UsageError, match="pip install pyarrow"):
        read(folder, name, download=is_download)
    assert server.starts == []


@pytest.mark.parametrize(
    "pattern, other, is_left_out",
    [("digits/{}/0000.parquet", "more", True), ("{}/rows.parquet", "extra", True), ("{}/rows.parquet", "bonn", False)],
)
def test_the_folder_of_another_split_is_left_out(tmp_path, pattern, other, is_left_out):
    data = read(save_hub_copy(tmp_path / "hub", 10, pattern, ("train", "test", other)), "svhn")
    assert count_parts(data) == (10 if is_left_out else 20, 0, 10)
    assert (f"left out: {pattern.format(other)}" in said(data)) == is_left_out


def test_missing_certificates_are_not_blamed_on_the_network(monkeypatch, tmp_path):
    def urlopen(*_, **__):
        raise URLError(ssl.SSLCertVerificationError(1, "[SSL: CERTIFICATE_VERIFY_FAILED] certificate verify failed"))

    monkeypatch.setattr("urllib.request.urlopen", urlopen)
    with pytest.raises(UsageError, match="set SSL_CERT_FILE") as refusal:
        read(tmp_path / "new", "cifar10", download=True)
    assert "check the network" not in str(refusal.value)
