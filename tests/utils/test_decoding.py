"""All files of users become text by one rule, and an assumed encoding is said once."""

import warnings

import pytest

from decentralized.data.core.arrays import ReadOptions
from decentralized.data.id_lists import check_stamp
from decentralized.extras.corrections.sample_lists import read_entries
from decentralized.extras.texts.text_dataset import text
from decentralized.utils.decoding import read_decoded
from decentralized.utils.errors import UsageError


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "cp1252"])
def test_a_list_of_samples_opens_in_each_encoding(tmp_path, encoding):
    file = tmp_path / "list.txt"
    file.write_bytes("cats/Müller.png\r\ndogs/#2.png\r\n".encode(encoding))
    with warnings.catch_warnings(record=True) as said:
        warnings.simplefilter("always")
        entries = read_entries("--keep_samples", str(file))
    assert entries == [(1, {"source": "cats/Müller.png"}), (2, {"source": "dogs/#2.png"})]
    assert len(said) == (encoding == "cp1252")


def test_a_cut_list_is_noticed_in_utf16(tmp_path):
    (tmp_path / "list.txt").write_bytes("# new labels of 3 samples\n1 0\n2 1\n".encode("utf-16"))
    with pytest.raises(UsageError, match="cut off after 2 of its 3 samples"):
        check_stamp("--new_labels", str(tmp_path / "list.txt"), "a-b")


def test_the_warning_shows_a_word_that_gives_a_wrong_encoding_away(tmp_path):
    (tmp_path / "towns.csv").write_bytes("price;town\n5 €;Plzeň\n".encode("cp1250"))
    with pytest.warns(UserWarning, match="towns.csv is not Unicode .* Windows-1252, .* 'Plzeò': .* save it in UTF-8"):
        read_decoded(tmp_path / "towns.csv")


def test_a_folder_of_texts_gets_one_line(tmp_path, recwarn):
    for k in range(20):
        (tmp_path / "ab"[k % 2]).mkdir(exist_ok=True)
        (tmp_path / "ab"[k % 2] / f"{k}.txt").write_bytes(f"Bäume {k}".encode("cp1252"))
    [note] = [note for note in text(tmp_path, ReadOptions()).notes if "Windows-1252" in note]
    assert "'Bäume'" in note and "20 files" in note
    assert not [warning for warning in recwarn if "Windows-1252" in str(warning.message)]
