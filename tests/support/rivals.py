"""Lets a test cause a conflict at an exact point of a transaction function."""

from ringhold.api.client._core.outside_calls import running


def as_rival():
    """Calls in this block stand for those of another application, so the client doesn't blame the function."""
    return running(None)
