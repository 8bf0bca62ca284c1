"""`patch`: changes some fields of a JSON record."""

import decimal
from collections.abc import Iterable
from typing import TYPE_CHECKING, Annotated

from ..._internal.durations import NEVER
from ..declarations import Commands, argument, option
from ..errors import UsageError
from ..options import ClientOptions, as_bytes, read_input
from ..output import OutputView, number_view, printable
from ..parsers import RecordCommand
from ..views.records import record_view
from .records import PANEL, Key, Ttl, WriteConditions

if TYPE_CHECKING:
    from ...client.operations import PatchOptions

app = Commands(PANEL)


@app.subcommand(
    "patch",
    """ringhold patch order/17 '{"status": "paid"}' --add total=5""",
    """ringhold patch order/17 '{"note": null}' --show""",
    "ringhold patch stats --add orders.paid=1 --upsert",
    cls=RecordCommand,
)
def patch_record(
    options: ClientOptions,
    key: Key,
    fields: Annotated[
        str | None, argument("FIELDS", "A JSON object to merge. `-` reads it from stdin, `@path` from a file.")
    ] = None,
    *,
    add: Annotated[
        list[str] | None, option("--add PATH=NUMBER", "Add to the number at a dotted path. Repeatable.")
    ] = None,
    upsert: Annotated[bool, option("--upsert", "Create the record if there is none. `--ttl` is for that.")] = False,
    ttl: Ttl = NEVER,
    conditions: WriteConditions,
    show: Annotated[bool, option("--show", "Show the new record.")] = False,
) -> None:
    """Change some fields of a JSON record in one atomic step.

    FIELDS is a JSON Merge Patch (RFC 7396): objects are merged, and null removes a field. The record keeps its TTL and
    its explicit index entries. The exit code is 3 if the key does not exist, and 6 if a condition is not met.
    """
    if fields is None and not add:
        raise UsageError("give the fields to change as a JSON object, or --add PATH=NUMBER")
    given: PatchOptions = {**conditions.arguments(ttl), "add": sums_of(add or ()), "upsert": upsert}
    name, merge = as_bytes(key), None
    if fields is not None:
        is_file = fields == "-" or fields[:1] == "@"
        merge = read_input(fields.removeprefix("@"), "the patch") if is_file else as_bytes(fields)
    with options.connect() as client:
        if show:
            options.show(record_view(client.patch(name, merge, return_record=True, **given)))
        else:
            options.show(patch_view(name, client.patch(name, merge, **given)))


def sums_of(words: Iterable[str]) -> dict[str, decimal.Decimal]:
    """Raises UsageError.

    >>> sums_of(["total=5", "a.b=-0.10"])
    {'total': Decimal('5'), 'a.b': Decimal('-0.10')}
    """
    sums: dict[str, decimal.Decimal] = {}
    for word in words:
        path, _, number = word.rpartition("=")
        if path in sums:
            raise UsageError(f"--add names {path!r} twice")
        try:
            sums[path] = decimal.Decimal(number if path else "")
        except decimal.InvalidOperation as error:
            raise UsageError(f"--add takes PATH=NUMBER, such as total=5, not {word!r}") from error
    return sums


def patch_view(key: bytes, version: int) -> OutputView:
    return number_view(version, f"patched {printable(key)} to version {version}", {"key": key, "version": version})
