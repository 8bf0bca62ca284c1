"""Gives all attempts of a PatchFirst the same choice of a record, at whichever gateway they arrive (P3).

Before a gateway patches a record, it stores its choice as a *note*: the outcome of a command in the request's *home*
partition. A call takes another *round* if its record changes first. Only the first note of a round is stored, and every
attempt obeys that one. See docs/internals/query-execution.md.
"""

from typing import Annotated

import msgspec
from xxhash import xxh3_128_digest

from ringhold.api.errors import Reason, error_for
from ringhold.core.wire.commands import REQUEST_ID_BYTES
from ringhold.node.cluster.replication.pending import Applied
from ringhold.node.state.statemachine.encoding import CONDITION_NOT_MET, NOT_FOUND, OperationResult, Outcome, Verdict
from ringhold.node.state.statemachine.operations import NOTE, Command, encode_operation
from ringhold.ring.topology import Topology

from ...router.outcomes import applied_outcome, check_answered, read_outcome
from ...router.router import Router
from ...transactions.plans import group_of_key

ROUNDS_MAX = 64
"""A request gives up without a change after other writes have taken its record this many times."""


class RecordChoice(msgspec.Struct, array_like=True, frozen=True):
    """The chosen record, with the id and anchor of its patch. A `version` of 0 requires only that it still matches."""

    key: Annotated[bytes, msgspec.Meta(min_length=1)]
    version: Annotated[int, msgspec.Meta(ge=0)]
    request_id: Annotated[bytes, msgspec.Meta(min_length=REQUEST_ID_BYTES, max_length=REQUEST_ID_BYTES)]
    anchor_ms: Annotated[int, msgspec.Meta(ge=1, le=2**62)]


class Note(msgspec.Struct, array_like=True, frozen=True):
    """The stored choice of one round. `checksum` identifies the request. Without a `choice`, no record has matched."""

    checksum: bytes
    choice: RecordChoice | None


_decode_note = msgspec.msgpack.Decoder(Note).decode


def note_in(outcome: Outcome) -> Note | None:
    """The note in an outcome; None for the outcome of any other command."""
    if outcome.succeeded is not None or len(outcome.results) != 1 or not (content := outcome.results[0].row):
        return None
    try:
        return _decode_note(content)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return None


def has_lost(outcome: Outcome) -> bool:
    """Whether a patch has found its record changed. Only then does another round follow."""
    return any(each.refusal in (CONDITION_NOT_MET, NOT_FOUND) for each in outcome.results)


class Notes:
    """The notes of one request, kept in the partition of `key`. The first note has the id of the request itself."""

    def __init__(self, *, router: Router, key: bytes, request: Command, topology: Topology, deadline: float) -> None:
        self.home = group_of_key(key, topology.partitions)
        self.log_time_ms = 0
        """The log time of the home partition at its last answer."""
        self._router = router
        self._key = key
        self._request = request
        self._partitions = topology.partitions
        self._deadline = deadline

    async def agree(self, round_: int, own: Note) -> Note:
        """Returns the note of a round, which is `own` unless another attempt was first. Raises as a mutation."""
        operation = encode_operation(NOTE, self._key, msgspec.msgpack.encode(own))
        request = self._request
        command = Command(self._id_of(round_), request.anchor_ms, operation, 1, owner=request.owner)
        applied = await self._router.propose(self.home, command, self._deadline)
        if read_outcome(applied).verdict is Verdict.REUSED:
            applied = await self._resolve(self.home, command.request_id, command.anchor_ms)
        self.log_time_ms = applied.log_time_ms
        stored = note_in(applied_outcome(applied, changes=None))
        if stored is None or stored.checksum != own.checksum:
            raise error_for(Reason.REQUEST_ID_REUSED, "this request_id was already used for another mutation")
        return stored

    async def final_outcome(self, first: Outcome) -> Outcome:
        """The outcome for a Resolve that has found a note. Aborts the request's first command without an outcome."""
        outcome = first
        for round_ in range(ROUNDS_MAX):
            if round_:
                outcome = read_outcome(await self._resolve(self.home, self._id_of(round_), self._request.anchor_ms))
            if (note := note_in(outcome)) is None:
                return outcome
            if (choice := note.choice) is None:
                return Outcome(Verdict.APPLIED, outcome.log_time_ms, results=[OperationResult(0, existed=False)])
            group = group_of_key(choice.key, self._partitions)
            outcome = read_outcome(await self._resolve(group, choice.request_id, choice.anchor_ms))
            if not has_lost(outcome):
                break
        return Outcome(outcome.verdict, outcome.log_time_ms, results=outcome.results[:1])

    def _id_of(self, round_: int) -> bytes:
        request_id = self._request.request_id
        return b"round/%d/%b" % (round_, xxh3_128_digest(request_id)) if round_ else request_id

    async def _resolve(self, group: int, request_id: bytes, anchor_ms: int) -> Applied:
        command = Command(request_id, anchor_ms, is_resolve=True, owner=self._request.owner)
        applied = await self._router.propose(group, command, self._deadline)
        check_answered(applied)
        return applied
