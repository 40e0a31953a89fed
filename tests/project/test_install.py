"""requirements/install.py: uv installs what the user's pip would, and pip takes over where uv cannot.

All indexes here are folders, and all packages are made by the tests.
"""

import os
import subprocess
import sys
import venv
import zipfile
from importlib.util import find_spec
from pathlib import Path

import pytest

from requirements import install

FALLBACK = "installing with pip, which is slower, because "


@pytest.fixture(autouse=True)
def configure_pip(tmp_path, monkeypatch):
    """Hide the settings of this machine, and return a function that writes pip's configuration."""
    for name in list(os.environ):
        if name.startswith(("PIP_", "UV_", "SSL_CERT_")) or name.endswith("_CA_BUNDLE"):
            monkeypatch.delenv(name)
    file = tmp_path / "pip.conf"
    file.touch()
    monkeypatch.setenv("PIP_CONFIG_FILE", str(file))
    monkeypatch.setenv("XDG_CONFIG_DIRS", str(tmp_path))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    return file.write_text


def test_indexes_links_and_certificates_are_passed_on(configure_pip, monkeypatch):
    configure_pip("""
[global]
index-url = https://me:secret@main.invalid/simple
extra-index-url =
    https://cpu.invalid/whl
    https://last.invalid/simple
find-links = /overruled
cert = /overruled.pem
timeout = 90.5
[install]
cert = /company.pem
client-cert = /me.pem
""")
    monkeypatch.setenv("PIP_FIND_LINKS", "/wheels /more")
    settings = install.read_pip_settings()
    assert install.make_uv_variables(settings) == {
        "UV_INDEX": "https://me:secret@main.invalid/simple https://cpu.invalid/whl",
        "UV_DEFAULT_INDEX": "https://last.invalid/simple",
        "UV_FIND_LINKS": "/wheels,/more",
        "SSL_CERT_FILE": "/company.pem",
        "SSL_CLIENT_CERT": "/me.pem",
        "UV_HTTP_TIMEOUT": "91",
    }
    assert "secret" not in " ".join(install.make_uv_flags(settings))


def test_restrictions_are_passed_on(configure_pip):
    configure_pip("[global]\nconstraint = /caps.txt\nno-index = yes\ntrusted-host = lab.invalid\nonly-binary = :all:\n")
    flags = " ".join(install.make_uv_flags(install.read_pip_settings()))
    for expected in "--constraints /caps.txt", "--no-index", "--allow-insecure-host lab.invalid", "--only-binary :all:":
        assert expected in flags


@pytest.fixture
def pip_calls(monkeypatch):
    """Record the calls in which pip does the work, instead of making them."""
    calls = []
    monkeypatch.setattr(subprocess, "call", lambda command: calls.append(command) or 0)
    return calls


def make_failing_command(message):
    return [sys.executable, "-S", "-c", f"raise SystemExit({message!r})"]


@pytest.mark.parametrize(
    ("has_uv", "command", "reason"),
    [(True, "UV_INSTALL", "uv failed"), (False, "PIP_INSTALL", "uv could not be installed")],
)
def test_pip_takes_over_with_one_line(monkeypatch, capsys, pip_calls, has_uv, command, reason):
    monkeypatch.setattr(install, "find_spec", lambda name: has_uv or None)
    monkeypatch.setattr(install, command, make_failing_command("warning: an aside\nerror: no luck\n  Caused by: rain"))
    assert install.main(["-r", "some.txt"]) == 0
    assert capsys.readouterr().err == f"{FALLBACK}{reason} (no luck Caused by: rain)\n"
    assert pip_calls == [[*install.PIP_INSTALL, "-r", "some.txt"]]


@pytest.mark.parametrize(
    ("setting", "reason"),
    [
        ("require-hashes = true", "pip is configured with --require-hashes"),
        ("keyring-provider = subprocess", "an index needs a password that only pip can get"),
        ("extra-index-url = https://me@cpu.invalid/whl", "an index needs a password that only pip can get"),
    ],
)
def test_a_setting_that_is_not_passed_on_leaves_the_work_to_pip(configure_pip, capsys, pip_calls, setting, reason):
    configure_pip(f"[install]\n{setting}\n")
    assert install.main(["some"]) == 0
    assert capsys.readouterr().err == f"{FALLBACK}{reason}\n"
    assert len(pip_calls) == 1


def publish_wheel(index, name, version, tag="py3-none-any"):
    """Add a package to an index in a folder. Its module says which build it is."""
    folder = index / name
    folder.mkdir(parents=True, exist_ok=True)
    about = f"{name}-{version}.dist-info"
    with zipfile.ZipFile(folder / f"{name}-{version}-{tag}.whl", "w") as wheel:
        wheel.writestr(f"{name}.py", f"print('{name} {version} {tag}')")
        wheel.writestr(f"{about}/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n")
        wheel.writestr(f"{about}/WHEEL", f"Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: {tag}\n")
        wheel.writestr(f"{about}/RECORD", "")
    links = [f'<a href="{file.name}">{file.name}</a>' for file in folder.glob("*.whl")]
    (folder / "index.html").write_text("\n".join(links))


@pytest.mark.slow
@pytest.mark.parametrize("is_uv_broken", [False, True])
def test_uv_and_pip_choose_the_same_builds(tmp_path, configure_pip, is_uv_broken):
    pytest.importorskip("uv", reason="make installs it")
    own_tag = f"py3{sys.version_info.minor}-none-any"  # fits this Python better than py3
    main_index, extra_index, links = tmp_path / "main", tmp_path / "extra", tmp_path / "links"
    for name in "byindex", "bylink", "capped", "fitting":
        publish_wheel(main_index, name, "1.0")
    publish_wheel(extra_index, "byindex", "1.0+cpu")
    publish_wheel(links, "bylink", "1.0+cpu")
    publish_wheel(main_index, "capped", "2.0")
    publish_wheel(main_index, "fitting", "1.0", own_tag)
    publish_wheel(extra_index, "fitting", "1.0")
    (tmp_path / "caps.txt").write_text("capped<2")
    configure_pip(f"""
[global]
index-url = {main_index.as_uri()}
extra-index-url = {extra_index.as_uri()}
find-links = {links / "bylink"}
constraint = {tmp_path / "caps.txt"}
disable-pip-version-check = true
""")

    # A new environment that borrows pip and uv from this one.
    venv.create(tmp_path / "env")
    python = tmp_path / "env" / "bin" / "python"
    environment = {**os.environ, "PYTHONPATH": str(Path(find_spec("uv").origin).parent.parent)}
    # The user's settings for uv name another index, which must not count.
    publish_wheel(tmp_path / "other", "fitting", "3.0")
    environment["UV_EXTRA_INDEX_URL"] = (tmp_path / "other").as_uri()
    (tmp_path / "uv").mkdir()
    (tmp_path / "uv" / "uv.toml").write_text(f'[[index]]\nurl = "{(tmp_path / "other").as_uri()}"')
    if is_uv_broken:
        environment["UV_LINK_MODE"] = "unknown"
    command = [python, install.__file__, "byindex==1.0", "bylink==1.0", "capped", "fitting"]
    process = subprocess.run(command, env=environment, capture_output=True, text=True, check=True)
    assert process.stderr.count(FALLBACK) == is_uv_broken

    builds = subprocess.check_output([python, "-c", "import byindex, bylink, capped, fitting"], text=True)
    assert builds.splitlines() == [
        "byindex 1.0+cpu py3-none-any",
        "bylink 1.0+cpu py3-none-any",
        "capped 1.0 py3-none-any",
        f"fitting 1.0 {own_tag}",
    ]
