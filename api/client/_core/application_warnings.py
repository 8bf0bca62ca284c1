"""Issues warnings for the application's line that called the client."""

import inspect
import warnings

from ...errors import RingholdWarning

PACKAGE = __name__.partition(".")[0]


def warn_application(message: str) -> None:
    """Issues a RingholdWarning for the line of the application that has called the client."""
    frame, level = inspect.currentframe(), 1
    while frame is not None and frame.f_globals.get("__name__", "").startswith(f"{PACKAGE}.api."):
        frame = frame.f_back
        level += 1
    warnings.warn(message, RingholdWarning, stacklevel=level)


def warn_after_write(message: str) -> None:
    """Warns without raising. If a filter makes warnings errors, raising would hide the result of the write."""
    try:
        warn_application(message)
    except RingholdWarning as warning:
        warnings.showwarning(warning, RingholdWarning, PACKAGE, 0)
