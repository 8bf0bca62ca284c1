"""`scan`, `count`, `find` and `indexes`: commands that read many records."""

import itertools
import os
import re
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Annotated, Any, NamedTuple, TypeVar

from ringhold.core.language.documents.json_forms import TypeName
from ringhold.core.text.listing import count_text

from ...views.errors import UsageError, print_note
from ...views.index_values import conditions_of, leading_values, query_value
from ...views.output import OutputFormat, json_line, number_view, report_cut_table, show_table, write_stdout
from ...views.records import (
    ListView,
    age_line,
    indexes_view,
    match_json,
    match_table,
    query_explanation_view,
    record_plain,
    scan_view,
    value_counts_view,
)
from ..declarations import Commands, argument, option
from ..options import ClientOptions
from ..parsers import RecordCommand
from .records import PANEL, FilterText, KeySelection, Stale, consistency_of, is_deletion_confirmed

if TYPE_CHECKING:
    from ...client import Results

Item = TypeVar("Item")

MISREAD_BY_XARGS = re.compile(rb"""[ '"\\]|^-[^0-9]""")
"""Matches a line of plain output, in which other white space and binary bytes have become backslash escapes."""

TABLE_ROWS_MAX = 1_000
"""A table is laid out as a whole, so its size is limited. `-o json` and `-o plain` stream all results."""

IndexValueArgument = Annotated[
    list[str] | None, argument("VALUE", "Match this index value; one for each leading field of a compound index.")
]
ValueType = Annotated[
    TypeName | None, option("--type TYPE", f"The type of the index values, if not strings: {', '.join(TypeName)}.")
]
Leading = Annotated[
    str | None, option("--leading JSON", "The first fields of a compound index, as `-o json` shows them.")
]
Limit = Annotated[int | None, option("--limit N", "Return at most N results.", min=1)]
PageToken = Annotated[
    str | None, option("--page-token TOKEN", "Continue from a page that `--limit` ended. `''` is the first page.")
]


class IndexConditions(NamedTuple):
    """The options of a query of an index, besides those that select its values."""

    kind: ValueType = None
    where: Annotated[
        list[str] | None,
        option(
            "--where NAME=VALUE",
            "A condition on another index, with `=`, `^=` (starts with), `>`, `>=`, `<` or `<=`. Repeatable.",
        ),
    ] = None
    typed_where: Annotated[
        list[str] | None, option("--typed-where NAME=TYPE:VALUE", "Like --where, for a typed value.")
    ] = None
    leading: Leading = None
    any_of: Annotated[
        list[str] | None, option("--any VALUE", "Match any of these values in the next field. Repeatable.")
    ] = None
    hash_tag: Annotated[str | None, option("--hash-tag TAG", "Match only keys with this tag, in one partition.")] = None
    missing_ok: Annotated[bool, option("--missing-ok", "Accept an index that is not declared and has no entries.")] = (
        False
    )

    def arguments(
        self, values: list[str] | None, prefix: str | None, start: str | None, end: str | None, after: str | None
    ) -> dict[str, Any]:
        """The client's arguments for a selection. `kind` types the last field. Raises UsageError, InvalidRequest."""
        from ...client.operations import AnyOf, Between

        if after is not None and start is not None:
            raise UsageError("give only one of --from and --after")
        start = start if after is None else after
        if prefix is not None and (start is not None or end is not None):
            raise UsageError("give either --prefix, or --from and --to")
        if self.kind is not None and prefix is not None:
            raise UsageError("--prefix is for strings only, so it can't have a --type")
        texts = {"prefix": prefix, "start": start, "end": end}
        selected: dict[str, Any] = {
            name: query_value(self.kind, text) for name, text in texts.items() if text is not None
        }
        given = [[each] for each in values or []] + ([self.any_of] if self.any_of else [])
        fields: list[Any] = leading_values(self.leading)
        for place, choices in enumerate(given, 1):
            # The type belongs to the range if there is one, and otherwise to the last value.
            parsed = [query_value(None if selected or place < len(given) else self.kind, each) for each in choices]
            fields.append(AnyOf(*parsed) if len(parsed) > 1 else parsed[0])
        if after is not None:
            fields.append(Between(selected.pop("start"), selected.pop("end", None), include_start=False))
        if fields:
            selected["value"] = tuple(fields)
        if self.hash_tag is not None:
            selected["hash_tag"] = os.fsencode(self.hash_tag)
        return {
            **selected,
            "missing_ok": self.missing_ok,
            "where": conditions_of(self.where or [], self.typed_where or []),
        }


class ValueRange(NamedTuple):
    prefix: Annotated[str | None, option("--prefix P", "Match values that start with P.")] = None
    start: Annotated[str | None, option("--from A", "Match values from A, inclusive.")] = None
    end: Annotated[str | None, option("--to B", "Match values up to B, exclusive.")] = None
    after: Annotated[str | None, option("--after A", "Match values from A, exclusive.")] = None


class Paging(NamedTuple):
    limit: Limit = None
    page_token: PageToken = None
    descending: Annotated[bool, option("--desc", "Sort in descending order.")] = False
    stale: Stale = False
    allow_partial: Annotated[
        bool, option("--allow-partial", "Leave out partitions that do not answer, and name them on stderr.")
    ] = False

    def arguments(self) -> dict[str, Any]:
        given = self._asdict()
        return {"consistency": consistency_of(given.pop("stale")), **given}


class Deletion(NamedTuple):
    """The options of `delete-matches` that guard against a mistake."""

    whole_index: Annotated[bool, option("--all", "Select the whole index.")] = False
    dry_run: Annotated[bool, option("--dry-run", "Only count the selected records.")] = False
    yes: Annotated[bool, option("--yes -y", "Delete the selected records without asking.")] = False


app = Commands(PANEL)


@app.subcommand(
    "scan",
    "ringhold scan --prefix user:",
    "ringhold scan --prefix user: --keys-only -o plain",
    "ringhold scan --from user:1 --to user:5 --desc --limit 10",
    """ringhold scan --prefix user: --filter '{"age": {"$gte": 18}}'""",
    cls=RecordCommand,
)
def scan_records(
    options: ClientOptions,
    *,
    keys: KeySelection,
    filter: FilterText = None,
    keys_only: Annotated[
        bool, option("--keys-only", "Show only the keys. In a pipe or a file, `-o` then defaults to plain.")
    ] = False,
    paging: Paging,
) -> None:
    """Show records in the order of their keys.

    Give a prefix or a range of keys. If omitted, shows all records.
    """
    selection = keys.arguments()
    with options.connect() as client:
        results = client.scan(**selection, filter=filter, keys_only=keys_only, **paging.arguments())
        output, view = options.output, scan_view(results)
        if keys_only and not options.is_output_given and not sys.stdout.isatty():
            # xargs would take a table's heading and count for keys.
            output, view = OutputFormat.PLAIN, view._replace(plain=noting_misread_keys(view.plain))
        show_results(output, results, view, "records", paging)


def noting_misread_keys(line_of: Callable[[Item], bytes]) -> Callable[[Item], bytes]:
    """Like `line_of`, with a note for the first key that xargs would pass on as other keys, or as an option."""
    has_noted = False

    def checked_line(key: Item) -> bytes:
        nonlocal has_noted
        line = line_of(key)
        if not has_noted and MISREAD_BY_XARGS.search(line):
            has_noted = True
            print_note(
                f"note: xargs would misread the key {line[:-1].decode()}. For exact keys, use -o json; to delete "
                "records, use `ringhold delete --prefix`. With -o plain there is no such note"
            )
        return line

    return checked_line


@app.subcommand(
    "count",
    "ringhold count",
    "ringhold count --prefix user:",
    "ringhold count --index city Paris",
    "ringhold count --index age --type number --from 18 --where city=Paris",
    cls=RecordCommand,
)
def count_records(
    options: ClientOptions,
    value: IndexValueArgument = None,
    *,
    keys: KeySelection,
    index: Annotated[str | None, option("--index INDEX", "Count the matches of `find` in this index.")] = None,
    conditions: IndexConditions,
    filter: FilterText = None,
    group: Annotated[bool, option("--group", "Count by the values of the next field of the index.")] = False,
) -> None:
    """Count records, or the matches of an index.

    Give a prefix or a range of keys. If omitted, counts all records. With `--index`, VALUE, `--prefix`, `--from` and
    `--to` select index values, as they do for `find`.
    """
    if index is None and (value or group or any(conditions)):
        raise UsageError("VALUE, --type, --where and the like need --index; --prefix selects keys")
    query = keys.arguments() if index is None else conditions.arguments(value, *keys)
    query["filter"] = filter
    with options.connect() as client:
        if group and index is not None:
            counts = client.count_by_value(index, **query)
            count, view = len(counts), value_counts_view(counts)
        else:
            count = client.count(**query) if index is None else client.count_matches(index, **query)
            view = number_view(count, count_text(count, "record" if index is None else "match"), {"count": count})
        options.show(view)


@app.subcommand(
    "find",
    "ringhold find city Paris",
    "ringhold find city --prefix P --values",
    "ringhold find born --from 1980 --to 1990 --desc --limit 10",
    "ringhold find born --desc --limit 3",
    "ringhold find age --type number --from 18",
    "ringhold find city Paris --where tag=new --typed-where 'age>=number:18'",
    """ringhold find city Paris --filter '{"tags": "new", "age": {"$gte": 18}}'""",
    cls=RecordCommand,
)
def find_records(
    options: ClientOptions,
    name: Annotated[str, argument("INDEX", "The name of the index.")],
    value: IndexValueArgument = None,
    *,
    selected: ValueRange,
    conditions: IndexConditions,
    filter: FilterText = None,
    values: Annotated[bool, option("--values", "Also show the values of the records.")] = False,
    fields: Annotated[
        list[str] | None, option("--field PATH", "Show only this field of JSON values. Repeatable.")
    ] = None,
    explain: Annotated[bool, option("--explain", "Show how the first page is found, instead of the matches.")] = False,
    paging: Paging,
) -> None:
    """Find records by an index.

    Give a VALUE, a prefix or a range. If omitted, finds the whole index. Matches are sorted by index value, then by
    key.
    """
    query = {**conditions.arguments(value, *selected), "filter": filter}
    if explain and (fields or paging.stale or paging.allow_partial or paging.page_token):
        raise UsageError("--explain can't be combined with --field, --stale, --allow-partial or --page-token")
    with options.connect() as client:
        if explain:
            explained = client.explain_query(name, **query, limit=paging.limit or 100, descending=paging.descending)
            options.show(query_explanation_view(explained))
            return
        matches = client.find(
            name, **query, fields=fields or None, with_records=values or bool(fields), **paging.arguments()
        )
        view = ListView(
            lambda match: match_json(match, is_compound=matches.is_compound, is_projected=bool(fields)),
            lambda match: record_plain(match.record or match.key),
            match_table,
        )
        show_results(options.output, matches, view, "matches", paging)


@app.subcommand(
    "delete-matches",
    "ringhold delete-matches status cancelled",
    "ringhold delete-matches age --to 18 --dry-run",
    cls=RecordCommand,
)
def delete_matches(
    options: ClientOptions,
    name: Annotated[str, argument("INDEX", "The name of the index.")],
    value: IndexValueArgument = None,
    *,
    selected: ValueRange,
    conditions: IndexConditions,
    filter: FilterText = None,
    deletion: Deletion,
) -> None:
    """Delete the records that `find` would return.

    The command counts the matches and asks for confirmation. Each record is deleted only if it still matches.
    """
    query = {**conditions.arguments(value, *selected), "filter": filter, "whole_index": deletion.whole_index}
    has_selection = "value" in query or bool(selected.prefix or selected.start) or selected.end is not None
    if has_selection == deletion.whole_index:  # an empty prefix is often a variable of a shell that was not set
        raise UsageError("give either a VALUE, --any, a prefix or a range that is not empty, or --all")
    with options.connect() as client:
        if deletion.dry_run:
            count = client.delete_matches(name, **query, dry_run=True)
            options.show(number_view(count, f"would delete {count_text(count, 'record')}", {"count": count}))
        else:
            is_confirmed = deletion.yes or is_deletion_confirmed(client.delete_matches(name, **query, dry_run=True))
            count = client.delete_matches(name, **query) if is_confirmed else 0
            options.show(number_view(count, f"deleted {count_text(count, 'record')}", {"deleted": count}))


def tokens_in_line(results: "Results[Any]", number: int, limit: int | None) -> dict[str, str]:
    previous = results.previous_page_token if number == 1 else None
    following = results.next_page_token if number == limit else None
    return {name: token for name, token in (("previous_page_token", previous), ("next_page_token", following)) if token}


def show_results(
    output: OutputFormat, results: "Results[Item]", view: ListView[Item], plural: str, paging: Paging
) -> None:
    """Print the results of a query, and its page tokens.

    If more may follow the limit, their token is in the last line of JSON, or on stderr. The token of the previous page
    is in the first line. A script that only limits the results gets no note.
    """
    token = None
    if output is OutputFormat.TABLE:
        rows = list(itertools.islice(results, TABLE_ROWS_MAX))
        show_table(view.table(rows))
        if results.stale:
            show_table(age_line(results.behind_ms))
        if len(rows) == TABLE_ROWS_MAX and next(results, None) is not None:
            report_cut_table(TABLE_ROWS_MAX, plural)
        else:
            token = results.next_page_token
    else:
        for number, result in enumerate(results, 1):
            if output is OutputFormat.PLAIN:
                write_stdout(view.plain(result))
            else:
                write_stdout(json_line({**view.json(result), **tokens_in_line(results, number, paging.limit)}))
        sys.stdout.flush()
        token = results.next_page_token if output is OutputFormat.PLAIN else None
    note_pages(output, results, token, paging)


def note_pages(output: OutputFormat, results: "Results[Item]", token: str | None, paging: Paging) -> None:
    """Print page tokens and missing partitions to stderr. `token` is the next page's, unless the output has it."""
    if output is not OutputFormat.JSON and paging.limit and results.previous_page_token:
        print_note(f"for the previous page add --page-token {results.previous_page_token}")
    if token is not None and (paging.page_token is not None or sys.stderr.isatty()):
        print_note(f"for the next page add --page-token {token}")
    if results.missing_partitions:
        print_note(f"incomplete: these partitions did not answer: {', '.join(map(str, results.missing_partitions))}")


@app.subcommand("indexes", "ringhold indexes")
def list_indexes(options: ClientOptions) -> None:
    """Show all indexes with their number of entries and their size.

    The nodes count every entry, so this takes longer the more there are. `ringhold index list` shows definitions.
    """
    with options.connect() as client:
        options.show(indexes_view(client.index_sizes()))
