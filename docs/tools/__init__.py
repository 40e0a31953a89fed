"""The programs behind the documentation: `make reference` writes docs/reference/, and `make docs` builds the site."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
