"""Planted bugs in declared indexes. The script of index_scripts.py must expose every one."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from msgspec import structs
from xxhash import xxh3_64_digest

from ringhold.node.state.statemachine.catalog import BUILDING, DROPPING, load_catalog
from ringhold.node.state.statemachine.encoding import decode_row
from ringhold.node.state.statemachine.operations import DELETE
from ringhold.node.state.statemachine.patches import NO_RECORD
from ringhold.node.state.storage.checksums import verify_checksum
from ringhold.node.state.storage.keyspace import Kind, row_key

from ..world import seams
from ..world.patches import patched
from .storage_bugs import snapshots_without


@contextmanager
def catalog_stamp_not_checked() -> Iterator[None]:
    """A write applies with the entries that were derived for an earlier catalog."""
    with patched(seams.RECORDS_DEPENDS_ON_CATALOG, lambda _: lambda command: False):
        yield


@contextmanager
def step_ignores_version() -> Iterator[None]:
    """A step gives a record the entries of the value that it had when the leader read it."""

    def make(original: Any) -> Any:
        def index_record(self: Any, index: Any, name: bytes, record: Any, staged: Any) -> None:
            if (stored := staged.get(row_key(self._group, record.key))) is not None:
                record.version = decode_row(verify_checksum(stored)).version
            original(self, index, name, record, staged)

        return index_record

    with patched(seams.DECLARED_INDEXES_INDEX_RECORD, make):
        yield


def changing_steps(state: int, change: Any) -> Any:
    """Change the steps that leaders make for indexes in a state."""

    def make(original: Any) -> Any:
        def next_step(reader: Any, group: int, stamp: int, index: Any, *arguments: Any) -> Any:
            step = yield from original(reader, group, stamp, index, *arguments)
            if index.state == state:
                change(step)
            return step

        return next_step

    return patched(seams.BUILDER_NEXT_STEP, make)


@contextmanager
def ready_before_last_step() -> Iterator[None]:
    """A build ends with its first step."""
    with changing_steps(BUILDING, lambda step: step.ClearField("next")):
        yield


@contextmanager
def position_skips_record() -> Iterator[None]:
    """The next step begins after the key that follows the last one, if they differ only in their last byte."""

    def skip(step: Any) -> None:
        if step.next:
            step.next = step.next[:-2] + bytes([step.next[-2] + 1, 0])

    with changing_steps(BUILDING, skip):
        yield


@contextmanager
def unindexable_record_ignored() -> Iterator[None]:
    """A build does not count the records that it can't index, so it ends ready without them."""

    def forget(step: Any) -> None:
        for record in step.records:
            record.problem = ""

    with changing_steps(BUILDING, forget):
        yield


@contextmanager
def drop_leaves_entries() -> Iterator[None]:
    """The steps of a drop change no record."""
    with changing_steps(DROPPING, lambda step: step.ClearField("records")):
        yield


@contextmanager
def snapshot_without_catalog() -> Iterator[None]:
    """A replica that is made from a snapshot has no catalog."""
    with snapshots_without(Kind.CATALOG):
        yield


@contextmanager
def fingerprint_covers_derived_entries() -> Iterator[None]:
    """A retry under another catalog looks like another request."""

    def make(original: Any) -> Any:
        def parse(encoded: bytes) -> Any:
            command = original(encoded)
            return structs.replace(command, fingerprint=xxh3_64_digest(repr(command.operations).encode()))

        return parse

    with patched(seams.RECORDS_PARSE_COMMAND, make):
        yield


@contextmanager
def assumed_id_not_checked() -> Iterator[None]:
    """A partition answers a query that a gateway has planned by an earlier definition of the name."""

    def make(original: Any) -> Any:
        def check_assumed(view: Any, group: int, spec: Any) -> None:
            ids = {each.entry.name: each.entry.id for each in load_catalog(view, group).indexes}
            original(view, group, spec.with_source(declared={name: ids.get(name, 0) for name in spec.source.declared}))

        return check_assumed

    with patched(seams.LOCAL_QUERY_CHECK_ASSUMED, make):
        yield


@contextmanager
def deleted_match_not_checked_again() -> Iterator[None]:
    """A delete by query removes a record that has changed since it was found, and no longer matches."""

    def make(original: Any) -> Any:
        return lambda kind, key, operand: original(DELETE, key, b"")

    with patched(seams.DELETE_MATCHES_ENCODE_OPERATION, make):
        yield


@contextmanager
def patch_guard_not_checked() -> Iterator[None]:
    """A patch applies although the leader has computed it from another value of the record."""
    with patched(seams.PATCHES_GUARD_OF, lambda _: lambda row: NO_RECORD):
        yield


INDEX_BUGS = (
    patch_guard_not_checked,
    catalog_stamp_not_checked,
    step_ignores_version,
    ready_before_last_step,
    position_skips_record,
    unindexable_record_ignored,
    drop_leaves_entries,
    snapshot_without_catalog,
    fingerprint_covers_derived_entries,
    assumed_id_not_checked,
    deleted_match_not_checked_again,
)
