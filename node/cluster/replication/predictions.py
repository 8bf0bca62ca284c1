"""Predicts the rows after a leader's pending commands, so that many patches of a record share a group commit.

A recently patched key is *followed*. A command that names one is *rehearsed*: applied in memory, before it is
committed. Writes to other keys are not slowed down. See docs/internals/query-execution.md.

A write that is not followed, an expiration, a range delete, a duplicate command or a leader change can make a
prediction wrong. A patch's guard then fails, and the leader computes its predictions again from the stored row, so that
retries do not build on patches that are bound to fail.
"""

from collections import OrderedDict
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from xxhash import xxh3_64_intdigest

from ringhold.api.limits import MIB
from ringhold.core.language.slicing import Sliced

from ...base.runtime.clock import Clock
from ...state.statemachine.encoding import Verdict, split_expiry
from ...state.statemachine.locks import Locks
from ...state.statemachine.operations import PATCH_KINDS, Operation, is_transaction
from ...state.statemachine.rehearsal import Rehearsal
from ...state.storage.checksums import verify_checksum
from ...state.storage.engine import Reader
from ...state.storage.keyspace import row_key
from .pending import Applied, CommandId

FOLLOWED_S = 2.0
"""How long a key is followed after a patch was proposed or has failed. It exceeds the pause of a gateway's retry."""

FOLLOWED_KEYS_MAX = 16_384

PENDING_OPERATIONS_MAX = 2_048
PENDING_BYTES_MAX = 16 * MIB
"""A group takes no patches while its followed commands have so many operations, or have read so much. After a failure,
the next patch waits until they are all rehearsed again."""


@dataclass(slots=True)
class GroupPrediction:
    """The predicted rows of one group.

    `commands` are the followed operations of pending commands, in the order of the log, with the bytes read.

    `rows` has each row that they change, with the last command that does. `failed` counts the commands that
    have failed, and `rows` takes account of `failures_replayed` of them. If that is fewer, it must be computed again.
    """

    commands: dict[CommandId, tuple[Sequence[Operation], int]] = field(default_factory=dict)
    operation_count: int = 0
    bytes_read: int = 0
    rows: dict[bytes, tuple[bytes, CommandId]] = field(default_factory=dict)
    failed: int = 0
    failures_replayed: int = 0


class Predictions:
    """The predictions for all groups of a node. They hold rows only for pending commands, which admission limits."""

    def __init__(self, *, engine: Reader, clock: Clock) -> None:
        self._engine = engine
        self._clock = clock
        self.followed: OrderedDict[int, float] = OrderedDict()
        """The hash of each followed key, and until when. While it is empty, only patches need this class."""
        self._groups: dict[int, GroupPrediction] = {}

    def is_full(self, group: int) -> bool:
        if (prediction := self._groups.get(group)) is None:
            return False
        return prediction.operation_count >= PENDING_OPERATIONS_MAX or prediction.bytes_read >= PENDING_BYTES_MAX

    def follow(self, group: int, operations: Sequence[Operation]) -> None:
        """Follow the keys on which the patches among the operations depend."""
        until, follows_all = self._clock.now() + FOLLOWED_S, is_transaction(operations)
        for kind, key, _ in operations:
            if follows_all or kind in PATCH_KINDS:
                self.followed[hashed := xxh3_64_intdigest(key, group)] = until
                self.followed.move_to_end(hashed)
        self._forget_old_keys()

    def followed_among(self, group: int, operations: Sequence[Operation]) -> Sequence[Operation]:
        """The operations that name a followed key. Of a transaction, all or none."""
        self._forget_old_keys()
        found = [each for each in operations if xxh3_64_intdigest(each[1], group) in self.followed]
        return operations if found and is_transaction(operations) else found

    def _forget_old_keys(self) -> None:
        followed, now = self.followed, self._clock.now()
        while followed and (len(followed) > FOLLOWED_KEYS_MAX or next(iter(followed.values())) < now):
            followed.popitem(last=False)

    def row(self, group: int, log_time_ms: int, locks: Locks, key: bytes) -> bytes:
        """The expected row without its expiry; no bytes if there is none. Raises Damaged."""
        if group in self._groups and (predicted := self._groups[group].rows.get(key)) is not None:
            return predicted[0]
        stored = self._engine.get(row_key(group, key))
        row, expiry_ms = split_expiry(b"" if stored is None else verify_checksum(stored))
        return b"" if 0 < expiry_ms <= log_time_ms and key not in locks.holders else row

    def renew(self, group: int, read: Callable[[bytes], bytes], revision: int) -> Sliced[None]:
        """Rehearse the pending commands again if one has failed, and with it those that built on it. Raises Damaged.

        Otherwise their retries would build on them, too, and fail forever. `read` is `row` for the group.
        """
        prediction = self._groups.get(group)
        if prediction is None or prediction.failures_replayed == prediction.failed:
            return
        prediction.rows.clear()
        failed = prediction.failed  # during a pause another command may fail, or the caller may be dropped
        for command_id, (operations, _) in list(prediction.commands.items()):
            rehearsal = Rehearsal(read=read, revision=revision)
            if command_id in prediction.commands:
                yield from rehearsal.run(operations)
            if command_id in prediction.commands:  # else it has ended during a pause, and nothing would remove its rows
                prediction.rows.update((key, (row, command_id)) for key, row in rehearsal.changes.items())
        prediction.failures_replayed = failed

    def add(self, command_id: CommandId, operations: Sequence[Operation], rehearsal: Rehearsal) -> None:
        """Count a command that was just proposed, with the rows that it is expected to leave."""
        prediction = self._groups.setdefault(command_id[0], GroupPrediction())
        prediction.commands[command_id] = operations, rehearsal.bytes_read
        prediction.bytes_read += rehearsal.bytes_read
        prediction.operation_count += len(operations)
        prediction.rows.update((key, (row, command_id)) for key, row in rehearsal.changes.items())

    def complete(self, command_id: CommandId, outcome: Applied | Exception) -> None:
        """Forget a command that has its outcome. The engine now has its changes."""
        group = command_id[0]
        prediction = self._groups[group]
        operations, bytes_read = prediction.commands.pop(command_id)
        prediction.bytes_read -= bytes_read
        prediction.operation_count -= len(operations)
        for _, key, _ in operations:
            if key in prediction.rows and prediction.rows[key][1] == command_id:
                del prediction.rows[key]
        if isinstance(outcome, Exception) or outcome.outcome[0] != Verdict.APPLIED:  # the first byte is the verdict
            prediction.failed += 1
            self.follow(group, operations)
        if not prediction.commands:
            del self._groups[group]
