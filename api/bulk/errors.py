"""Why an import or an export has failed, and what became of the rows."""

from collections.abc import Sequence
from typing import NamedTuple

from ..errors import RingholdError


class BulkError(Exception):
    """An import or an export has failed."""


class InvalidOptions(BulkError, ValueError):
    """The options don't fit each other, the file or its checkpoint. Nothing was stored or exported."""


class _Items(NamedTuple):
    """The tuple items of ImportCounts, which applications unpack."""

    stored: int
    replaced: int
    bad_lines: int


class ImportCounts(_Items):
    """What became of the rows of a file. Of the `stored` rows, `replaced` were overwritten by a later row.

    There are `bad_lines` only in the counts of an `ImportStopped`. `expired` rows of an export were left out. As in
    `os.stat_result`, that attribute is not an item of the tuple.
    """

    expired: int = 0


class ImportStopped(BulkError):
    """An import has not stored every row: by the client's `error`, on request, or because of the content of the file.

    This call has `stored` records. Of the lines that it has read, those in `not_stored` were not stored, and those in
    `unknown` may be. It is safe to repeat the import. If it has read the whole file, it has the `counts` of that.
    `is_for_duplicates`: its only problem is that a unique index has refused rows.
    """

    counts: ImportCounts | None = None
    error: RingholdError | None = None
    is_requested = False
    is_for_duplicates = False
    stored = 0
    not_stored: Sequence[int] = ()
    unknown: Sequence[int] = ()


class ExportStopped(BulkError):
    """An export to a regular file has ended early by the client's `error`. `advice` says whether it can be resumed."""

    def __init__(self, error: RingholdError, advice: str) -> None:
        super().__init__(error, advice)
        self.error = error
        self.advice = advice

    def __str__(self) -> str:
        return f"{self.error}; {self.advice}"


class ExportInterrupted(KeyboardInterrupt):
    """Ctrl-C has ended an export to a regular file. The message says whether it can be resumed."""
