"""Warnings about calls that succeed, but probably do not do what the program means."""

import inspect
import warnings

PACKAGE = __name__.partition(".")[0]


def warn_program(message: str) -> None:
    """Issues a UserWarning for the line of the program that has called the client."""
    frame, level = inspect.currentframe(), 1
    while frame is not None and frame.f_globals.get("__name__", "").startswith(f"{PACKAGE}.api."):
        frame = frame.f_back
        level += 1
    warnings.warn(message, UserWarning, stacklevel=level)
