"""The warnings of a client that need an extra request. No call fails because that request does."""

from collections.abc import Sequence
from contextlib import suppress
from math import inf
from typing import TYPE_CHECKING, Any

from ..._internal.arguments import Duration
from ..._internal.values.paths import path_text
from ...errors import (
    RingholdError,
    format_key,
)
from ...proto.ringhold.v1.indexes_pb2 import ListDefinitionsRequest
from ...proto.ringhold.v1.queries_pb2 import QueryRequest
from .._core.outside_calls import running
from ..operations import (
    Where,
)
from .field_warnings import Selection, check_filter, check_prefix, probe_timeout_s, sample_of_all_kinds, sample_values
from .sender import sender_of

if TYPE_CHECKING:
    from ...proto.ringhold.v1.kv_pb2 import WatchRequest
    from ...proto.ringhold.v1.queries_pb2 import PatchFirstRequest
    from .client import AsyncClient


async def explain_no_matches(client: "AsyncClient", where: Where | None) -> None:
    """Warns of a condition on a name that is no index. To the cluster, that is an index without entries."""
    from ..._internal.program_warnings import warn_program
    from .._core.hints import PROBE_TIMEOUT_S

    for name in where or ():
        if sender_of(client).suspicions.take("condition", name) and await is_no_index(client, name, PROBE_TIMEOUT_S):
            warn_program(
                f"the query finds nothing, because {name!r} in its conditions is not a declared index and has no "
                "entries. A condition names an index, not a field: declare an index on the field"
            )


async def explain_no_entries(selection: Selection, name: str, value: object, start: object, end: object) -> None:
    """Warns if a query without matches has a mistyped name, or a number where the index has texts or vice versa."""
    from ..._internal.program_warnings import warn_program
    from .._core.hints import TypedSelection, is_number, is_numeric_text, values_by_field

    client = selection.client
    await check_filter(selection, found_nothing=True)
    if selection.hash_tag:  # the other probes need all leaders
        return
    if not isinstance(value, TypedSelection):
        await explain_index_name(selection, name, value)
    for place, values in enumerate(() if isinstance(value, TypedSelection) else values_by_field(value, start, end)):
        is_text = all(map(is_numeric_text, values))
        if is_text != all(map(is_number, values)) and sender_of(client).suspicions.take(
            "index value", (name, place, is_text)
        ):
            found = await sample_of_index(client, name, place)
            if is_text and found and all(map(is_number, found)):
                warn_program(f"nothing is found in index {name!r} by a string, because it contains numbers")
            elif not is_text and found and all(map(is_numeric_text, found)):
                warn_program(f"nothing is found in index {name!r} by a number, because it contains numeric strings")


async def explain_index_name(selection: Selection, name: str, value: object = None) -> None:
    """Warns if a name without entries resembles a declared index or is a field. Others may just have no entries yet."""
    from ..._internal.program_warnings import warn_program
    from .._core.hints import PROBE_TIMEOUT_S

    client = selection.client
    suspicions = sender_of(client).suspicions
    if suspicions.knows_index(name) or not suspicions.take("index name", name):
        return
    if suspicions.take("index list", None):
        with suppress(RingholdError):  # no query fails for a warning
            for each in (await sender_of(client).bulk_read(ListDefinitionsRequest(), PROBE_TIMEOUT_S)).indexes:
                suspicions.note_index(each.definition.name, each.definition.fields)
    meant = suspicions.meant_index(name, value)
    may_be_field = isinstance(value, str | int) and not suspicions.knows_index(name)
    if not (meant or may_be_field) or not await is_no_index(client, name, PROBE_TIMEOUT_S):
        return
    problem = f"nothing is found in index {name!r}, which is not declared and has no entries"
    field = name.removeprefix("by_")
    if meant:
        warn_program(f"{problem}: try {meant!r}")
    elif await _is_field_with(selection._replace(index_name=None), field, value):
        warn_program(f"{problem}, but records have that value in a field: call create_index() with fields=[{field!r}]")


async def _is_field_with(selection: Selection, field: str, value: object) -> bool:
    """If only some records have the field, the name may belong to an empty explicit index of other records."""
    from .._core.record_samples import RecordSample

    documents = RecordSample(await sample_of_all_kinds(selection)).documents
    if not documents or not all(field in each for each in documents):
        return False
    return bool(await sample_values(selection, {path_text([field]): value}))


async def explain_missing_index(client: "AsyncClient", name: str, timeout: Duration | None) -> None:
    """A migration may drop "by_tag" again after it has created "by_tags" or "by_tag_2", so only a typo is reported."""
    from ..._internal.program_warnings import warn_program
    from .._core.record_samples import is_misspelling

    with suppress(RingholdError):  # no call fails for a warning
        listed = await sender_of(client).bulk_read(ListDefinitionsRequest(), probe_timeout_s(client, timeout))
        names = [each.definition.name for each in listed.indexes]
        others = [each for each in names if not each.startswith(name)]
        meant = [each for each in others if is_misspelling(name.replace(".", "_"), each.replace(".", "_"))]
        if meant and name not in names:
            warn_program(f"there is no index {name!r}, so nothing has changed: did you mean {meant[0]!r}?")


async def sample_of_index(client: "AsyncClient", name: str, place: int) -> list[object]:
    """Some values of the field at `place`. Of the first: one that begins with a sign or a digit, and a number."""
    from .._core.hints import PROBE_TIMEOUT_S, SAMPLE_ENTRIES

    ranges: list[tuple[Any, Any]] = [(None, None)] if place else [("-", ":"), (-inf, inf)]
    limit = SAMPLE_ENTRIES if place else 1
    found: list[object] = []
    try:
        for start, end in ranges:
            matches = client.find(name, start=start, end=end, limit=limit, with_records=False, timeout=PROBE_TIMEOUT_S)
            for match in await matches._next_page() or ():
                whole = match.decoded_index_value
                found += (whole if isinstance(whole, tuple) else (whole,))[place : place + 1]
        if place and found:
            listed = await sender_of(client).bulk_read(ListDefinitionsRequest(name=name), PROBE_TIMEOUT_S)
            if any(":number" in it for each in listed.indexes for it in each.definition.fields[place : place + 1]):
                return []  # it converts the text of a query too
    except RingholdError:  # also that of a first field with a conversion, which has no texts
        return []
    return [each for each in found if each is not None]


async def explain_order(selection: Selection, order_by: Sequence[str], matches: Sequence[Any] = ()) -> None:
    """Warns of an order by numbers that are stored as text. `matches` without any spare it the requests."""
    from .._core.hints import PROBE_TIMEOUT_S
    from .._core.numeric_texts import SAMPLE_RECORDS, numeric_texts_at, unconverted_path, warn_of_text_order

    client, prefix = selection.client, selection.key_prefix
    for field in order_by:
        if not sender_of(client).suspicions.take_field("text order", prefix, field):
            continue
        with suppress(RingholdError):  # no query fails for a warning
            if (path := unconverted_path(field)) is None:
                continue
            # Records without the field are at one end.
            values = [it.record.value for it in (*matches[:SAMPLE_RECORDS], *matches[-1:])]
            if matches and not numeric_texts_at(path, values):
                continue
            if not numeric_texts_at(path, values := values + await sample_values(selection)):
                continue
            listed = await sender_of(client).bulk_read(ListDefinitionsRequest(), PROBE_TIMEOUT_S)
            covering = [it.definition for it in listed.indexes if prefix.startswith(it.definition.prefix)]
            converted = f"{path}:number", f"-{path}:number"
            if not any(it.startswith(converted) for each in covering for it in each.fields):
                warn_of_text_order(path, values)  # an order reads a field as its index does


async def check_order_of_patch(selection: Selection, request: "PatchFirstRequest") -> None:
    """Runs the query of a `patch_first` once, so that a mistaken sort field is reported before a record changes."""
    from ..._internal.indexes.sort_orders import ABSENT_SORT_FIELD
    from ..._internal.program_warnings import warn_program

    await explain_order(selection, request.order_by)
    sender = sender_of(selection.client)
    order = tuple(request.order_by)
    if not order or not sender.suspicions.take("patch order", order):
        return
    query = QueryRequest(criteria=request.criteria, order_by=order, limit=1)
    timeout_s = probe_timeout_s(selection.client, selection.timeout)
    with suppress(RingholdError), running(None):  # the patch itself reports what concerns it
        page = await sender.run(sender.core.query(query, timeout_s, lambda response, _matches=(): response))
        if mistakes := [each for each in page.warnings if each.startswith(ABSENT_SORT_FIELD)]:
            sender.suspicions.forget("patch order", order)  # if the warning is an error, a repeated call gets it too
            for message in mistakes:
                warn_program(message)
            sender.suspicions.take("patch order", order)


async def check_watch(client: "AsyncClient", request: "WatchRequest") -> None:
    """A mistaken watch would just stay silent."""
    from ..._internal.program_warnings import warn_program

    check_prefix(request.key or request.prefix)
    if request.key.endswith(b"/"):
        warn_program(f"the watch is for the single key {format_key(request.key)}: for the keys under it, use prefix=")
    if request.HasField("index"):
        await explain_index_name(Selection(client, None, None), request.index.name)


async def is_no_index(client: "AsyncClient", name: str, timeout_s: float) -> bool:
    """False if that is not known: the query has succeeded, and must not fail for a warning."""
    with suppress(RingholdError):
        matches = client.find(name, limit=1, with_records=False, timeout=timeout_s)
        if not await matches._next_page() and matches.next_page_token is None:
            declared = await sender_of(client).bulk_read(ListDefinitionsRequest(name=name), timeout_s)
            return all(each.definition.name != name for each in declared.indexes)
    return False
