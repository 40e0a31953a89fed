"""The Python blocks of pages, which tests run."""

import re

from tests import ROOT


def read_blocks(page):
    """Return the Python blocks of a page."""
    return re.findall(r"```python\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)


def list_versions(name):
    """Return a page of the manual, and its released versions in tests/released/ whose Python differs from it."""
    page = f"docs/manual/{name}.md"
    released = sorted(path.relative_to(ROOT).as_posix() for path in ROOT.glob(f"tests/released/{name}*.md"))
    return [page, *(version for version in released if read_blocks(version) != read_blocks(page))]
