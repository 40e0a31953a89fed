"""The site of `make docs`: its nav is complete, a broken link fails the build, and its search works from disk."""

from __future__ import annotations

import json
import os
import shutil
from pathlib import Path

import pytest

from docs.tools.build_site import COPY, SITE, THEME, build_site, copy_pages, find_nav_faults
from tests import ROOT

CHROMIUM = os.environ.get("CHROMIUM") or shutil.which("chromium") or shutil.which("google-chrome")
QUIET = ["--no-sandbox", "--disable-gpu", "--disable-background-networking", "--disable-component-update",
         "--disable-sync", "--no-first-run"]  # fmt: skip


@pytest.fixture
def repository(tmp_path) -> Path:
    """A repository with two pages and a source file, and with the settings of the real site."""
    settings = (ROOT / "mkdocs.yml").read_text().partition("\nnav:\n")[0]
    shutil.copytree(ROOT / THEME, tmp_path / THEME)
    (tmp_path / "docs/manual").mkdir()
    (tmp_path / "mkdocs.yml").write_text(f"{settings}\nnav:\n  - Home: README.md\n  - docs/manual/data.md\n")
    (tmp_path / "README.md").write_text("# Home\n\nSee [labels](docs/manual/data.md#x-rays---and-more).\n")
    (tmp_path / "docs/manual/data.md").write_text("# Data\n\n## X-rays - and more\n\n[multi-label](../../run.py)\n")
    (tmp_path / "run.py").write_text("print(rows[0](1))\n")
    return tmp_path


def test_the_nav_lists_every_page():
    assert not find_nav_faults(ROOT)


def test_a_page_outside_the_nav_fails_the_build(repository, capsys):
    (repository / "docs/manual/api.md").write_text("# New\n")
    assert build_site(repository) == 2
    assert capsys.readouterr().err == "error: docs/manual/api.md is missing from the nav of mkdocs.yml: add it.\n"


def test_a_link_to_no_file_fails_the_build(repository, capsys):
    (repository / "run.py").unlink()
    assert build_site(repository) == 2
    assert "data.md links to ../../run.py, which is not a file" in capsys.readouterr().err


def test_linked_source_files_and_notebooks_become_pages(repository):
    cells = [{"cell_type": "markdown", "source": ["See [this](run.py)."]}, {"cell_type": "code", "source": ["f[0](x)"]}]
    (repository / "tour.ipynb").write_text(json.dumps({"cells": cells}))
    (repository / "README.md").write_text("[tour](tour.ipynb), [elsewhere](https://example.org/run.py)")
    assert not copy_pages(repository)
    copy = repository / COPY
    assert (copy / "README.md").read_text() == "[tour](tour.ipynb.md), [elsewhere](https://example.org/run.py)"
    assert "See [this](run.py.md).\n\n```python\nf[0](x)\n```" in (copy / "tour.ipynb.md").read_text()
    assert "python\nprint(rows[0](1))\n" in (copy / "run.py.md").read_text()


@pytest.mark.browser
def test_a_broken_anchor_fails_the_build(repository, capfd):
    pytest.importorskip("zensical", reason="make test-report installs it")
    (repository / "README.md").write_text("# Home\n\nSee [labels](docs/manual/data.md#gone).\n")
    assert build_site(repository) != 0
    assert "anchor does not exist" in "".join(capfd.readouterr())


@pytest.mark.browser
def test_search_works_from_disk_and_asks_no_host(repository):
    pytest.importorskip("zensical", reason="make test-report installs it")
    playwright = pytest.importorskip("playwright.sync_api", reason="make test-report installs it")
    if not CHROMIUM:
        pytest.skip("there is no Chromium (Debian: apt install chromium)")
    assert build_site(repository) == 0

    faults = []

    def refuse(route):
        faults.append(route.request.url)
        route.abort()

    with playwright.sync_playwright() as started:
        page = started.chromium.launch(executable_path=CHROMIUM, args=QUIET).new_page()
        page.route(lambda address: address.startswith("http"), refuse)
        page.on("pageerror", lambda error: faults.append(str(error)))
        page.goto((repository / SITE / "index.html").as_uri())
        page.locator(".md-search__button").click()
        page.get_by_role("combobox").fill("multi-label")
        page.locator("a", has=page.locator("mark")).first.click()
        page.wait_for_url("**/docs/manual/data.html*")
    assert not faults
