"""Verifies the rest of a group's replicated state: the rows that only need to be decoded, and the counters."""

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from google.protobuf.message import DecodeError

from ...api._internal.slicing import Sliced
from ...api.proto.ringhold.storage.v1.records_pb2 import Claim, GroupState
from ..statemachine.catalog import Outline, decode_catalog, load_copy
from ..statemachine.cost import ROW_WORK, checking_work
from ..statemachine.dedupe import SHARES_MINUTE, decode_share, decode_stored_outcome
from ..statemachine.history import decode_change
from ..statemachine.index_rows import decode_postponed
from ..statemachine.instants import decode_preserved
from ..statemachine.parts import decode_decision, decode_part
from ..storage.checksums import Damaged, decode_message, verify_checksums
from ..storage.engine import EngineView, Row
from ..storage.keyspace import PREFIX_BYTES, Kind, dedupe_key, group_of, state_key
from .steps import DamagedPart, Decode, ScrubFinding, ScrubStep, check_single, parse

CONTENTS: dict[Kind, tuple[str, Decode[Any]]] = {
    Kind.DEDUPE: ("the outcome of a request", decode_stored_outcome),
    Kind.HISTORY: ("a change in the history", decode_change),
    Kind.CATALOG: ("the catalog of indexes", decode_catalog),
    Kind.PRESERVED: ("a row of a backup snapshot", decode_preserved),
}


class CountedKind(NamedTuple):
    """Rows that `GroupState` counts. `decode` takes the last part of a key and the value, or raises Damaged."""

    name: str
    decode: Callable[[bytes, bytes], object]
    count_field: str
    size_field: str = ""


COUNTERS = {
    Kind.PREPARED: CountedKind("prepared part", decode_part, "prepared_parts", "prepared_bytes"),
    Kind.DECISION: CountedKind("decision", decode_decision, "decisions"),
    Kind.CLAIM: CountedKind("claim", lambda _, stored: decode_message(Claim, stored), "claims"),
    Kind.POSTPONED: CountedKind("postponed record", lambda _, stored: decode_postponed(stored), "postponed_records"),
}


def check_contents(kind: Kind, rows: Sequence[Row]) -> Sliced[list[ScrubFinding]]:
    if kind is Kind.CLAIM and are_valid_claims(rows):
        return []
    findings = []
    for stored_key, stored in rows:
        if problem := content_problem(kind, stored_key, stored):
            findings.append(ScrubFinding(DamagedPart.ROWS, problem, stored_key))
        yield ROW_WORK + checking_work(stored, has_patches=False)
    return findings


def are_valid_claims(rows: Sequence[Row]) -> bool:
    """Claims can be as numerous as records, so they are verified together first."""
    try:
        list(map(Claim.FromString, verify_checksums([stored for _, stored in rows])))
    except (Damaged, DecodeError):
        return False
    return True


def content_problem(kind: Kind, stored_key: bytes, stored: bytes) -> str:
    """Empty if the row can be decoded. It does not name the row, because the key of a claim is a record's value."""
    if (counted := COUNTERS.get(kind)) is not None:
        try:
            counted.decode(stored_key[PREFIX_BYTES:], stored)
        except Damaged as error:
            return f"a {counted.name}: {error}"
        return ""
    name, decode = CONTENTS[kind]
    if kind is Kind.DEDUPE and stored_key >= dedupe_key(group_of(stored_key), SHARES_MINUTE, b""):
        name, decode = "a user's share of the outcomes", decode_share
    content = parse(stored, decode)
    return f"{name}: {content}" if isinstance(content, str) else ""


def counter_problem(kind: Kind, state: GroupState, count: int, size: int) -> str:
    """How the state contradicts the number and size of the rows. Empty if it does not."""
    if kind is Kind.ROW:
        if (state.keys, state.bytes) == (count, size):
            return ""
        return f"the group should have {state.keys} records of {state.bytes} bytes but has {count} of {size}"
    counted = COUNTERS[kind]
    if (expected := getattr(state, counted.count_field)) != count:
        return f"the group should have {expected} {counted.name}s but has {count}"
    if counted.size_field and (expected := getattr(state, counted.size_field)) != size:
        return f"the {counted.name}s should have {expected} bytes but have {size}"
    return ""


def check_state(view: EngineView, group: int) -> ScrubStep:
    """Verify the state, and that it knows of the unique indexes. If it did not, writes would skip their claims."""
    key = state_key(group)
    findings = check_single(view, key, GroupState.FromString, DamagedPart.ROWS, "the state")
    state = readable_state(view, group)
    catalog = readable_catalog(view, group)
    if state is not None and catalog is not None and state.has_unique_index != bool(catalog.unique_names):
        description = "the state and the catalog disagree on whether there is a unique index"
        findings.append(ScrubFinding(DamagedPart.ROWS, description, key))
    return ScrubStep(1, len(view.get(key) or b""), findings)


def readable_state(view: EngineView, group: int) -> GroupState | None:
    """None if it is damaged, which `check_state` reports."""
    state = parse(view.get(state_key(group)) or b"", GroupState.FromString)
    return None if isinstance(state, str) else state


def readable_catalog(view: EngineView, group: int) -> Outline | None:
    """None if it is damaged, which `check_contents` reports."""
    try:
        return load_copy(view, group).outline
    except Damaged:
        return None
