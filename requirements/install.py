"""Install packages into the environment of the Python that runs this file: with uv, and with pip where uv cannot.

    .venv/bin/python requirements/install.py -r requirements.txt -c requirements/constraints.txt

uv needs a tenth of pip's time, but it does not read pip's configuration. So the user's indexes, links, constraints and
certificates are passed on. Otherwise a user who has configured a CPU build of PyTorch would get the CUDA build.

This file runs before any package is installed, and imports nothing of the project.
"""

from __future__ import annotations

import math
import os
import subprocess
import sys
import textwrap
from importlib.util import find_spec
from optparse import Values
from pathlib import Path
from urllib.parse import urlsplit

CONSTRAINTS = Path(__file__).with_name("constraints.txt")  # it has the version of uv
PIP_INSTALL = [sys.executable, "-m", "pip", "install", "--quiet"]
UV_INSTALL = [sys.executable, "-m", "uv", "pip", "install", "--python", sys.executable, "--quiet", "--color", "never"]
# The user's own settings for uv would overrule pip's indexes, so uv gets neither these variables nor its files.
UV_SOURCES = ("UV_INDEX", "UV_INDEX_URL", "UV_EXTRA_INDEX_URL", "UV_DEFAULT_INDEX", "UV_FIND_LINKS")
UV_TIMEOUT = 30  # seconds that uv waits for an answer by default
LONGEST_REASON = 200  # characters
INTERRUPTED = 130  # the exit code after Ctrl-C


class UvUnusable(Exception):
    """Say why uv cannot do the work."""


def main(arguments: list[str]) -> int:
    """Install what the arguments name, which both uv and pip understand. Return the exit code."""
    try:
        install_with_uv(arguments)
    except UvUnusable as reason:
        print(f"installing with pip, which is slower, because {reason}", file=sys.stderr, flush=True)
        return subprocess.call([*PIP_INSTALL, *arguments])
    return 0


def install_with_uv(arguments: list[str]) -> None:
    """Get uv, and let it install from where pip would. Raise UvUnusable if a step fails."""
    settings = read_pip_settings()
    check_uv_can_follow(settings)

    if find_spec("uv") is None:
        get_uv = [*PIP_INSTALL, "--only-binary", "uv", "--constraint", str(CONSTRAINTS), "uv"]
        run_step(get_uv, dict(os.environ), failure="uv could not be installed")

    command = [*UV_INSTALL, *make_uv_flags(settings), *arguments]
    environment = {name: value for name, value in os.environ.items() if name not in UV_SOURCES}
    environment.update(make_uv_variables(settings))
    run_step(command, environment, failure="uv failed")


def read_pip_settings() -> Values:
    """Return the settings of 'pip install', from all its configuration files and variables.

    pip has no public way to ask for them: 'pip config list' does not say which of two files wins.
    """
    try:
        from pip._internal.commands import create_command

        settings, _ = create_command("install").parse_args([])
    except (Exception, SystemExit) as error:  # another version of pip, or a mistake that pip will name
        raise UvUnusable("pip's configuration could not be read") from error
    return settings


def check_uv_can_follow(settings: Values) -> None:
    """Raise UvUnusable for settings of pip that are not passed on, and without which uv could install other files."""
    for name in "require_hashes", "uploaded_prior_to":
        if getattr(settings, name, None):
            raise UvUnusable(f"pip is configured with --{name.replace('_', '-')}")

    # pip asks a keyring or the user for a missing password. uv would skip that index without a word.
    addresses = [urlsplit(index) for index in (settings.index_url, *settings.extra_index_urls)]
    lacks_password = any(address.username and address.password is None for address in addresses)
    if lacks_password or getattr(settings, "keyring_provider", None) in ("import", "subprocess"):
        raise UvUnusable("an index needs a password that only pip can get")


def make_uv_flags(settings: Values) -> list[str]:
    """Return the flags that let uv choose the files that pip would choose."""
    # Like pip, take the best version of all indexes. By default uv stops at the first index that has the package.
    flags = ["--index-strategy", "unsafe-best-match", "--system-certs", "--no-config"]
    repeated_flags = {
        "--constraints": settings.constraints,
        "--allow-insecure-host": settings.trusted_hosts,
        "--only-binary": sorted(settings.format_control.only_binary),
        "--no-binary": sorted(settings.format_control.no_binary),
    }
    for flag, values in repeated_flags.items():
        for value in values:
            flags += [flag, value]
    if settings.no_index:
        flags.append("--no-index")
    if not settings.cache_dir:
        flags.append("--no-cache")
    return flags


def make_uv_variables(settings: Values) -> dict[str, str]:
    """Return uv's variables for indexes, links and connections.

    Addresses may hold passwords, and other users of a machine can read a command line. So they are not flags.
    """
    # pip chooses among a version's files on all indexes, but uv only among the files on the first index that has the
    # version. An extra index often has just one of them, which may fit the machine less well. So the main index comes
    # first. uv asks its "default" index last.
    indexes = [settings.index_url, *settings.extra_index_urls]
    variables = {
        "UV_INDEX": " ".join(indexes[:-1]),
        "UV_DEFAULT_INDEX": indexes[-1],
        "UV_FIND_LINKS": ",".join(os.path.expanduser(link) for link in settings.find_links),
        "SSL_CLIENT_CERT": settings.client_cert,
        "HTTP_PROXY": settings.proxy,
        "HTTPS_PROXY": settings.proxy,
    }
    # pip's library for connections reads these two variables too.
    certificates = settings.cert or os.environ.get("REQUESTS_CA_BUNDLE") or os.environ.get("CURL_CA_BUNDLE")
    if certificates:
        variables["SSL_CERT_DIR" if os.path.isdir(certificates) else "SSL_CERT_FILE"] = certificates
    if settings.timeout > UV_TIMEOUT:
        variables["UV_HTTP_TIMEOUT"] = str(math.ceil(settings.timeout))
    return {name: value for name, value in variables.items() if value}


def run_step(command: list[str], environment: dict[str, str], failure: str) -> None:
    """Run a command without output. If it fails, raise UvUnusable with the start of what it said."""
    process = subprocess.run(command, env=environment, capture_output=True, text=True, errors="replace")
    if process.returncode != 0:
        raise UvUnusable(f"{failure} ({summarize_error(process)})")


def summarize_error(process: subprocess.CompletedProcess[str]) -> str:
    """Return the error of a failed process in one line, without the warnings before it."""
    _, marker, error = process.stderr.replace("ERROR:", "error:").partition("error:")
    message = error if marker else process.stderr
    return textwrap.shorten(message, LONGEST_REASON, placeholder=" ...") or f"exit code {process.returncode}"


if __name__ == "__main__":
    try:
        sys.exit(main(sys.argv[1:]))
    except KeyboardInterrupt:
        sys.exit(INTERRUPTED)
