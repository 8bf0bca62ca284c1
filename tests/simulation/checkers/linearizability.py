"""Checks that the operations on one key are linearizable (P2).

Every acknowledged mutation has a version, and every value is written once. So the order of nearly all operations is
known, and `version_order.py` only compares it with the clock. Only mutations whose outcome is unknown and whose value
was never read need a search.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace

from .history import Completion, Mutation, Read
from .register import RegisterRead, RegisterWrite
from .search import Search, SearchAborted
from .version_order import Verdict, check_by_version

__all__ = ["ImpossibleRead", "SearchAborted", "check_key"]


class ImpossibleRead(Exception):
    """A read returned a value or version that no mutation can have written."""


def check_key(mutations: Iterable[Mutation], reads: Iterable[Read], stale_reads: Iterable[Read] = ()) -> str | None:
    """Why the operations on one key are not linearizable; None if they are. Raises SearchAborted.

    The clock does not restrict `stale_reads`, but what they returned was written before they returned.
    """
    register_reads = [register_read(read) for read in reads]
    writes: list[RegisterWrite] = []
    for mutation in mutations:
        if mutation.completion is Completion.OK and mutation.version == 0:
            register_reads.append(RegisterRead(None, 0, mutation.invoked, mutation.returned))
        elif mutation.completion is not Completion.FAIL:
            certain = mutation.completion is Completion.OK
            writes.append(RegisterWrite(mutation.value, mutation.version, certain, mutation.invoked, mutation.returned))
    try:
        observed = with_observed_versions(writes, register_reads)
        writes = with_stale_reads(observed, [register_read(read) for read in stale_reads])
    except ImpossibleRead as error:
        return str(error)
    versions = [write.version for write in writes if write.version is not None]
    if len(set(versions)) < len(versions):
        return f"two mutations have the same version: {sorted(versions)}"
    return check_register(writes, register_reads)


def register_read(read: Read) -> RegisterRead:
    return RegisterRead(read.value, read.version, read.invoked, read.returned)


def with_observed_versions(writes: Sequence[RegisterWrite], reads: Sequence[RegisterRead]) -> list[RegisterWrite]:
    """The writes. Those whose value was read are certain and have the version of the read."""
    by_value = {write.value: write for write in writes if write.value is not None}
    for read in reads:
        if read.value is None:
            continue
        write = by_value.get(read.value)
        if write is None:
            raise ImpossibleRead(f"{read.value!r} was read, but no Set wrote it, or its Set reported that it failed")
        if write.version not in {None, read.version}:
            raise ImpossibleRead(f"{read.value!r} was read at version {read.version}, but set at {write.version}")
        by_value[read.value] = replace(write, version=read.version, certain=True)
    return [write if write.value is None else by_value[write.value] for write in writes]


def with_stale_reads(writes: Sequence[RegisterWrite], stale_reads: Sequence[RegisterRead]) -> list[RegisterWrite]:
    """The writes. If a stale read returned the value, the write has its version and was applied before it returned."""
    latest_first = sorted(stale_reads, key=lambda read: -read.returned)
    seen = {read.value: read for read in latest_first if read.value is not None}
    return [
        replace(write, returned=min(write.returned, seen[write.value].returned)) if write.value in seen else write
        for write in with_observed_versions(writes, stale_reads)
    ]


def check_register(writes: Sequence[RegisterWrite], reads: Sequence[RegisterRead]) -> str | None:
    """Why the operations are not linearizable; None if they are. Requires the same as `check_by_version`."""
    verdict, reason = check_by_version(writes, reads)
    if verdict is Verdict.UNDETERMINED:
        return Search(writes, reads).run()
    return reason if verdict is Verdict.VIOLATED else None
