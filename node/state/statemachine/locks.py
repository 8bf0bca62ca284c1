"""The locks that a command needs, and the transaction parts that hold them. See docs/internals/transactions.md.

An *attempt* is one try to commit a transaction. A *part* is what it prepares in one partition.
"""

from collections.abc import Container, Iterable, Mapping
from typing import NamedTuple, TypeAlias

from .operations import CHECK_RANGES, CONDITIONAL, GROUP_KINDS, OPCODES, TRANSACT, Acts, ParsedCommand
from .steps import ATTEMPT_BYTES

WRITING_KINDS = frozenset(
    kind | mark for kind, opcode in OPCODES.items() if opcode.acts is not Acts.NEVER for mark in (0, CONDITIONAL)
)
KEYLESS_KINDS = frozenset((TRANSACT, CHECK_RANGES, *GROUP_KINDS))


class ClaimName(NamedTuple):
    """The name of a claim's lock. A record's lock is named by its key."""

    entry: bytes


LockName: TypeAlias = bytes | ClaimName
Wanted: TypeAlias = Mapping[LockName, bool]
"""Locks, each with whether it is for writing."""


def wanted_locks(command: ParsedCommand) -> dict[LockName, bool]:
    """The locks that no other attempt may hold when the command is applied. A range has no keys of its own."""
    wanted: dict[LockName, bool] = {}
    if command.step is not None and command.step_kind == "prepare":
        prepare = command.step.prepare
        for key in prepare.read_keys[:]:
            wanted[key] = False
        for probe in prepare.probes[:]:
            wanted[probe.key] = False
        for key in prepare.written_keys[:]:
            wanted[key] = True
        for claim in prepare.claims[:]:
            wanted[ClaimName(claim.entry)] = True
    for kind, key, _ in command.operations:
        if kind not in KEYLESS_KINDS:
            wanted[key] = kind in WRITING_KINDS or wanted.get(key, False)
    return wanted


class Locks:
    """The locks that prepared parts hold. Locks of the same attempt never conflict."""

    def __init__(self) -> None:
        self.holders: dict[LockName, dict[bytes, bool]] = {}
        """The id of each part that holds a lock, with whether it writes."""
        self._of_part: dict[bytes, Wanted] = {}

    def __bool__(self) -> bool:
        return bool(self._of_part)

    def has_part(self, part_id: bytes) -> bool:
        return part_id in self._of_part

    def acquire(self, part_id: bytes, wanted: Wanted) -> None:
        self.release(part_id)
        self._of_part[part_id] = wanted
        for name, writes in wanted.items():
            self.holders.setdefault(name, {})[part_id] = writes

    def release(self, part_id: bytes) -> None:
        for name in self._of_part.pop(part_id, ()):
            holders = self.holders[name]
            del holders[part_id]
            if not holders:
                del self.holders[name]

    def conflicts(self, wanted: Wanted, attempt: bytes, leaving: Container[bytes] = ()) -> bool:
        """Whether another attempt is in the way. The parts and attempts in `leaving` are not."""
        for name, writes in wanted.items():
            if (holders := self.holders.get(name)) is not None:
                for part_id, holder_writes in holders.items():
                    holder = part_id[:ATTEMPT_BYTES]
                    if (
                        (writes or holder_writes)
                        and holder != attempt
                        and not (holder in leaving or part_id in leaving)
                    ):
                        return True
        return False

    def is_held_by(self, name: LockName, attempt: bytes) -> bool:
        return any(part_id[:ATTEMPT_BYTES] == attempt for part_id in self.holders.get(name, ()))

    def writers(self, keys: Iterable[bytes]) -> list[bytes]:
        """The parts that may change one of these records."""
        return [part_id for key in keys for part_id, writes in self.holders.get(key, {}).items() if writes]

    def first_key(self, start: bytes, end: bytes) -> bytes | None:
        """The lowest locked key with start <= key < end. An empty `end` is open."""
        keys = (name for name in self.holders if isinstance(name, bytes))
        return min((key for key in keys if start <= key and (not end or key < end)), default=None)
