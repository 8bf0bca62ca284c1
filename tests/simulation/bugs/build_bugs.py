"""Planted bugs in the build of a unique index. Each removes one guard of docs/internals/indexes.md."""

from collections.abc import Iterator
from contextlib import contextmanager
from copy import copy
from typing import Any

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Claim, ClaimStep, LocalIndex
from ringhold.node.control.indexes import bulk_claims
from ringhold.node.control.indexes.bulk_claims import BulkClaims
from ringhold.node.requests.transactions import claiming_writes, claims
from ringhold.node.state.statemachine import claims as stored_claims
from ringhold.node.state.statemachine import declared_indexes
from ringhold.node.state.statemachine.claims import StoredClaims
from ringhold.node.state.statemachine.declared_indexes import DeclaredIndexes
from ringhold.node.state.statemachine.locks import Locks
from ringhold.node.state.statemachine.steps import CANDIDATES_MAX
from ringhold.node.state.storage.checksums import decode_message
from ringhold.node.state.storage.keyspace import row_key

from ..workloads import build_scripts
from ..world.patches import patched
from ..world.seams import method, used_by

FIND_DUPLICATES = method(BulkClaims._find_duplicates)


@contextmanager
def doubtful_entry_passes() -> Iterator[None]:
    """No transaction examines an entry whose claim is not free."""

    async def find_none(*_: Any) -> list[Any]:
        return []

    with patched(FIND_DUPLICATES, lambda _: find_none):
        yield


@contextmanager
def doubtful_entry_fails() -> Iterator[None]:
    """Whatever other key a claim has named counts as a duplicate, although it may have lost the value."""

    def rival_of(key: bytes, claim: Any) -> bytes:
        return next((other for other in claim.named if other != key), b"")

    with patched(used_by(bulk_claims, bulk_claims.rival_of), lambda _: rival_of):
        yield


@contextmanager
def changed_duplicate_forgiven() -> Iterator[None]:
    """A duplicate counts only if its record has not been written since, as a problem of the first pass does."""

    def make(original: Any) -> Any:
        async def pass_page(self: Any, page: Any, doubtful: Any) -> None:
            def rows() -> dict[bytes, bytes]:
                return {key: self._context.engine.get(row_key(page.group, key)) for _, key in page.held}

            async def find_unchanged(*arguments: Any) -> list[LocalIndex.Failure]:
                before = rows()
                return [
                    each for each in await self._find_duplicates(*arguments) if rows()[each.key] == before[each.key]
                ]

            forgiving = copy(self)
            forgiving._find_duplicates = find_unchanged
            await original(forgiving, page, doubtful)

        return pass_page

    with patched(method(BulkClaims._pass_page), make):
        yield


@contextmanager
def locked_claim_taken_for_free() -> Iterator[None]:
    """A claim is stored although a writer has locked it, and has found none."""
    with patched(method(StoredClaims.take_free), lambda take: lambda it, sent, _, rows: take(it, sent, Locks(), rows)):
        yield


@contextmanager
def shared_claim_settles() -> Iterator[None]:
    """A claim that names the key settles its entry, whatever other keys it has."""

    def names(stored: bytes, key: bytes) -> bool:
        return key in decode_message(Claim, stored).keys

    with patched(used_by(stored_claims, stored_claims.names_only), lambda _: names):
        yield


@contextmanager
def unprobed_key_forgotten() -> Iterator[None]:
    """A claim drops the keys of a command that is refused its value."""
    with patched(used_by(claims, claims.still_named), lambda _: lambda stored, refused: []):
        yield


@contextmanager
def fifth_holder_forgotten() -> Iterator[None]:
    """A claim keeps only four of its holders."""
    with patched(used_by(claims, claims.holders_to_name), lambda name: lambda *given: name(*given)[:CANDIDATES_MAX]):
        yield


@contextmanager
def entries_read_in_a_pause() -> Iterator[None]:
    """A page is read while a command is half applied."""
    with patched(used_by(bulk_claims, bulk_claims.is_paused), lambda _: lambda machine: False):
        yield


@contextmanager
def uncommitted_probes_trusted() -> Iterator[None]:
    """The build relies on a transaction that its home has rejected."""
    with patched(used_by(claiming_writes, claiming_writes.applied_outcome), lambda _: lambda applied, changes: None):
        yield


@contextmanager
def step_of_other_pass_applies() -> Iterator[None]:
    """A late step of the first pass moves the position of the second."""

    def is_next(self: Any, step: Any, index: LocalIndex) -> bool:
        return (step.stamp, step.id, step.start) == (self._state.catalog_stamp, index.entry.id, index.position)

    with patched(method(DeclaredIndexes._is_next), lambda _: is_next):
        yield


@contextmanager
def step_of_earlier_build_applies() -> Iterator[None]:
    """The attempt of a step of the second pass is not checked."""

    def make(original: Any) -> Any:
        return lambda step, index: original(ClaimStep(attempt=index.entry.attempt, start=step.start), index)

    with patched(used_by(declared_indexes, declared_indexes.is_next_claim_step), make):
        yield


BUILD_BUGS = {
    doubtful_entry_passes: (build_scripts.two_records_have_one_code, "both have|without its claim"),
    doubtful_entry_fails: (build_scripts.void_claim_is_in_the_way, "has shared no code"),
    changed_duplicate_forgiven: (build_scripts.duplicate_is_written_again_before_its_step, "both have"),
    locked_claim_taken_for_free: (build_scripts.writer_has_locked_a_free_claim, "both have"),
    shared_claim_settles: (build_scripts.claim_names_a_refused_duplicate, "both have"),
    unprobed_key_forgotten: (build_scripts.many_holders_crowd_a_claim, "has forgotten"),
    fifth_holder_forgotten: (build_scripts.many_holders_crowd_a_claim, "has forgotten"),
    entries_read_in_a_pause: (build_scripts.entries_are_read_in_a_pause, "both have"),
    uncommitted_probes_trusted: (build_scripts.transaction_of_the_build_is_rejected, "without its claim"),
    step_of_other_pass_applies: (build_scripts.first_step_arrives_again_in_the_second_pass, "both have|without its"),
    step_of_earlier_build_applies: (build_scripts.step_of_a_failed_build_arrives_in_the_next_one, "both have"),
}
"""Each with the script that exposes it, and a pattern of the first violation."""
