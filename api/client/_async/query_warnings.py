"""The warnings of a client that need an extra request. No call fails because that request does."""

from collections.abc import Sequence
from contextlib import suppress
from math import inf
from typing import TYPE_CHECKING, Any

from ..._internal.arguments import (
    Text,
)
from ...errors import (
    RingholdError,
)
from ...proto.ringhold.v1.indexes_pb2 import ListDefinitionsRequest
from .._core.outside_calls import running
from ..operations import (
    Where,
)
from .sender import sender_of

if TYPE_CHECKING:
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


async def explain_no_entries(client: "AsyncClient", name: str, value: object, start: object, end: object) -> None:
    """Warns if a query without matches has a mistyped name, or a number where the index has texts or vice versa."""
    from ..._internal.program_warnings import warn_program
    from .._core.hints import TypedSelection, is_number, is_numeric_text, values_by_field

    if not isinstance(value, TypedSelection):
        await explain_index_name(client, name, value)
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


async def explain_index_name(client: "AsyncClient", name: str, value: object = None) -> None:
    """Warns if a name without entries resembles a declared index. Any other name may just have no entries yet."""
    from ..._internal.program_warnings import warn_program
    from .._core.hints import PROBE_TIMEOUT_S

    suspicions = sender_of(client).suspicions
    if suspicions.knows_index(name) or not suspicions.take("index name", name):
        return
    if suspicions.take("index list", None):
        with suppress(RingholdError):  # no query fails for a warning
            for each in (await sender_of(client).bulk_read(ListDefinitionsRequest(), PROBE_TIMEOUT_S)).indexes:
                suspicions.note_index(each.definition.name, each.definition.fields)
    if (meant := suspicions.meant_index(name, value)) and await is_no_index(client, name, PROBE_TIMEOUT_S):
        warn_program(f"nothing is found in index {name!r}, which is not declared and has no entries: try {meant!r}")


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


async def explain_order(
    client: "AsyncClient", prefix: bytes, order_by: Sequence[str], matches: Sequence[Any] = ()
) -> None:
    """Warns of an order by numbers that are stored as text. `matches` without any spare it the requests."""
    from .._core.hints import PROBE_TIMEOUT_S
    from .._core.numeric_texts import SAMPLE_RECORDS, numeric_texts_at, unconverted_path, warn_of_text_order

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
            if not numeric_texts_at(path, values := values + await sample_values(client, prefix)):
                continue
            listed = await sender_of(client).bulk_read(ListDefinitionsRequest(), PROBE_TIMEOUT_S)
            covering = [it.definition for it in listed.indexes if prefix.startswith(it.definition.prefix)]
            converted = f"{path}:number", f"-{path}:number"
            if not any(it.startswith(converted) for each in covering for it in each.fields):
                warn_of_text_order(path, values)  # an order reads a field as its index does


async def sample_values(client: "AsyncClient", prefix: Text) -> list[bytes]:
    """The values of some records, for a warning."""
    from .._core.hints import PROBE_TIMEOUT_S
    from .._core.numeric_texts import SAMPLE_RECORDS

    with suppress(RingholdError), running(None):  # no call fails for a warning
        page = await client.scan(prefix=prefix, limit=SAMPLE_RECORDS, timeout=PROBE_TIMEOUT_S)._next_page()
        return [each.value for each in page or ()]
    return []


async def is_no_index(client: "AsyncClient", name: str, timeout_s: float) -> bool:
    """False if that is not known: the query has succeeded, and must not fail for a warning."""
    with suppress(RingholdError):
        matches = client.find(name, limit=1, with_records=False, timeout=timeout_s)
        if not await matches._next_page() and matches.next_page_token is None:
            declared = await sender_of(client).bulk_read(ListDefinitionsRequest(name=name), timeout_s)
            return all(each.definition.name != name for each in declared.indexes)
    return False
