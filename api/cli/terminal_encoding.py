"""Output for a terminal that is not UTF-8. JSON and plain output are always UTF-8. See docs/reference/cli.md."""

import codecs
import io
import sys

HANDLER = "ringhold.escape"
"""The name of `escape_unencodable` among the error handlers of codecs."""

LOOKALIKES = {"…": "...", "→": "->", "–": "-", "—": "-", "×": "x", "≤": "<=", "≥": ">="}  # noqa: RUF001


def escape_unencodable(error: UnicodeError) -> tuple[str, int]:
    r"""The codec error handler. Unlike `backslashreplace`, it never writes `\xNN`, which means a byte in our output."""
    assert isinstance(error, UnicodeEncodeError)
    signs = error.object[error.start : error.end]
    escapes = (f"\\u{code:04x}" if code <= 0xFFFF else f"\\U{code:08x}" for code in map(ord, signs))
    return "".join(map(LOOKALIKES.get, signs, escapes)), error.end


codecs.register_error(HANDLER, escape_unencodable)


def escape_in_streams() -> None:
    """Make stdout and stderr escape what they can't encode."""
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper) and codecs.lookup(stream.encoding).name != "utf-8":
            stream.reconfigure(errors=HANDLER)


def as_shown(text: str) -> str:
    """A string as stdout will show it. Tables need this before they measure their columns."""
    if getattr(sys.stdout, "errors", None) != HANDLER:
        return text
    return text.encode(sys.stdout.encoding, HANDLER).decode(sys.stdout.encoding)
