"""Shows the client's warnings as notes on stderr, in the words of the command line."""

import warnings
from collections.abc import Iterator
from contextlib import contextmanager

from ...core.text.wording import IS_COMMAND_LINE
from ..errors import RingholdWarning
from ..views.errors import print_note, with_option_names


@contextmanager
def warnings_as_notes() -> Iterator[None]:
    """Run one command in this block. Each warning is printed once, without a source location.

    It is printed immediately, so that it comes before any question that the command asks.
    """
    shown: set[str] = set()

    def show(message: Warning | str, *_: object, **__: object) -> None:
        if str(message) not in shown:
            shown.add(str(message))
            print_note(f"note: {with_option_names(str(message))}")

    before = IS_COMMAND_LINE.set(True)
    try:
        with warnings.catch_warnings(action="always", category=RingholdWarning):
            warnings.showwarning = show
            yield
    finally:
        IS_COMMAND_LINE.reset(before)
