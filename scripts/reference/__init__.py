"""`make reference`: generates the parts of docs/reference/ that follow from the code. pages.py lists them."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


class Undescribed(Exception):
    """The code has something that the reference can't describe, or the reverse. The message says what to change."""
