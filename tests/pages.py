"""The Python blocks of pages, which tests run."""

import re

from tests import ROOT


def read_blocks(page):
    """Return the Python blocks of a page."""
    return re.findall(r"```python\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)
