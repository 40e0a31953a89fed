"""Printed commands can be pasted."""

import shlex
from types import SimpleNamespace

from decentralized.storage.sentences import describe_old_report
from decentralized.utils.process import shell_words

ON_WINDOWS = {
    r"C:\results\Größe_0.8": r"C:\results\Größe_0.8",
    r"my runs\demo": r'"my runs\demo"',
    "my runs\\": r'"my runs\\"',
    "R&D(2),x": '"R&D(2),x"',
    "Ann's": '"Ann\'s"',
    "Ann's $price": "'Ann''s $price'",
    "": '""',
}


def use_system(monkeypatch, name):
    monkeypatch.setattr(shell_words, "sys", SimpleNamespace(platform=name))


def test_a_unix_shell_gets_the_words_back(monkeypatch):
    use_system(monkeypatch, "linux")
    assert shlex.split(shell_words.join_words(ON_WINDOWS)) == list(ON_WINDOWS)


def test_windows_gets_quotes_only_where_it_needs_them(monkeypatch):
    use_system(monkeypatch, "win32")
    assert {word: shell_words.quote_word(word) for word in ON_WINDOWS} == ON_WINDOWS


def test_two_commands_stand_on_two_lines(monkeypatch, tmp_path):
    use_system(monkeypatch, "win32")
    folder = tmp_path / "my run"
    folder.mkdir()
    (folder / "report.html").touch()
    lines = describe_old_report(folder).splitlines()
    assert lines[-2:] == [f'  python -m visualization.{name} "{folder}"' for name in ("plot_utils", "report")]
