"""The files that `ringhold import` reads, and the checkpoints of `import` and `export`."""

from contextlib import suppress
from pathlib import Path

from fuzz.choices import Choices
from support.exports import assert_read_back, exported, imported

from ringhold import Record
from ringhold.api.bulk.checkpoints import CheckpointFile, ExportPosition, ImportPosition
from ringhold.api.bulk.errors import InvalidOptions
from ringhold.api.bulk.formats import EXPORT_FORMATS, Format
from ringhold.api.bulk.layout import FileLayout
from ringhold.api.bulk.rows import BadRow, RowError

ENCODINGS = (None, None, None, "utf-8", "utf-16", "latin-1", "ascii", "utf-32")

RECORD = Record(b"k", b"\xff", 1, 1, {"n": [b"a", b"\xf8\x01", b"\xf9\xc0\x01\x50"]}, ttl_s=1.5)
EXPORTS = {form: exported([RECORD], form) for form in EXPORT_FORMATS}
FIELDS = {"key": "k", "value": {"base64": "/w=="}, "indexes": {"n": ["a", {"number": "5"}, {"date": ""}]}, "ttl_s": 1}
CHECKPOINT = {"task": {"a": "b"}, "position": {"segments": 2, "last_keys": {"1": "aw=="}, "line": 1, "size": 3}}


def check(data: bytes) -> None:
    """Each row is a record or a bad line, a file that can't be read raises RowError, and exports are read back."""
    choices = Choices(data)
    encoding, kind = choices.pick(ENCODINGS), choices.byte()
    if kind < 192:
        read(choices.rest(), FileLayout(Format.CSV if kind % 2 else Format.JSONL, ["a"], ["b"], encoding))
    elif kind < 208:
        read(choices.json_text(FIELDS), FileLayout(Format.JSONL))
    elif kind < 232:
        layout = FileLayout(choices.pick(EXPORT_FORMATS), choices.pick(([], ["key"])))
        read(damaged(EXPORTS[layout.form], choices), layout)
    elif kind < 248:
        indexes = {choices.text() or "n": [choices.octets()]}
        record = Record(choices.octets() or b"k", choices.octets(), 1, 1, indexes)
        assert_read_back([record], choices.pick(EXPORT_FORMATS))
    else:
        content = choices.json_text(CHECKPOINT)
        with suppress(InvalidOptions):
            CheckpointFile(path=Path("state"), task={"a": "b"}, kind=ImportPosition).decode(content)
        with suppress(InvalidOptions):
            CheckpointFile(path=Path("state"), task={"a": "b"}, kind=ExportPosition).decode(content)


def read(content: bytes, layout: FileLayout) -> None:
    with suppress(RowError):
        for found in imported(content, layout):
            assert found.problem if isinstance(found, BadRow) else found.size >= 0


def damaged(content: bytes, choices: Choices) -> bytes:
    """The content with some bytes replaced."""
    changed = bytearray(content)
    while choices.has_more:
        changed[int.from_bytes(choices.take(2)) % len(changed)] = choices.byte()
    return bytes(changed)
