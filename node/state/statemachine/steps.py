"""Parses and checks the *steps* of cross-partition transactions, such as prepare, decide and finish.

See docs/internals/transactions.md. Every replica runs this for every step, so a repeated field is read as `field[:]`:
a loop over the field itself ends with an exception inside protobuf, which costs more than the rest of a short loop.
"""

from collections.abc import Iterable, Sequence

from google.protobuf.message import DecodeError

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import (
    FATE_ABORT,
    FATE_OTHERWISE,
    FATE_THEN,
    Branch,
    CommittedPart,
    Decision,
    PartName,
    Report,
    TransactionStep,
)
from ringhold.core.wire.commands import NEW_UNIQUE_VALUES_MAX
from ringhold.core.wire.transactions import TRANSACTION_OPERATIONS_MAX

from ..storage.keyspace import END
from .contract import UnknownCommand
from .encoding import is_refusal

ATTEMPT_BYTES = 16
PART_ID_BYTES = ATTEMPT_BYTES + 2

COMMITTING = (FATE_THEN, FATE_OTHERWISE)
SETTLING_KINDS = ("finish", "inquire", "forget")
"""These steps can be repeated at any time, and are never rejected. Their commands are of the kind that resolves."""
ENDING_KINDS = ("finish", "inquire")
"""These steps show that their attempt takes no further locks."""

CLAIMS_PER_PART_MAX = 32
PROBES_PER_PART_MAX = 16
"""A prepare reads their rows without a pause (P12)."""

GRANTS_MAX = NEW_UNIQUE_VALUES_MAX
CANDIDATES_MAX = 4
"""The new entries of one command, and its keys that may compete for one. They bound attempts and claims."""

GAINED_MAX = GRANTS_MAX + 1
"""The gained entries that a branch lists. Of this many, one lacks its grant, so more would change nothing."""

KEYS_PER_PART_MAX = 2 * GRANTS_MAX
PARTS_MAX = TRANSACTION_OPERATIONS_MAX + GRANTS_MAX
FORGOTTEN_MAX = 256
ANCHOR_MS_MAX = 2**62


def part_id(attempt: bytes, number: int) -> bytes:
    return attempt + number.to_bytes(PART_ID_BYTES - ATTEMPT_BYTES, "big")


def encode_positions(positions: Iterable[int]) -> bytes:
    """The positions of a part's operations in their branch, with UTF-8 as the variable-length code.

    A position below 128 takes one byte.

    >>> encode_positions([0, 95, 1249]).hex(" ")
    '00 5f d3 a1'
    """
    return "".join(map(chr, positions)).encode()


def decode_positions(encoded: bytes) -> list[int]:
    """The inverse of `encode_positions`. It accepts any bytes, because replicas must apply what is logged (P11)."""
    return [min(ord(each), TRANSACTION_OPERATIONS_MAX) for each in encoded.decode(errors="replace")]


def parse_step(encoded: bytes, request_id: bytes, *, is_resolve: bool) -> TransactionStep:
    """The step of a command with this request id. Raises UnknownCommand."""
    try:
        step = TransactionStep.FromString(encoded)
    except DecodeError as error:
        raise UnknownCommand(f"invalid step of a transaction: {error}") from error
    step.DiscardUnknownFields()
    attempt = step.attempt
    match kind := step.WhichOneof("kind"):
        case "prepare":
            prepare = step.prepare
            is_valid = (
                0 < prepare.attempt_anchor_ms < ANCHOR_MS_MAX
                and len(prepare.claims) <= CLAIMS_PER_PART_MAX
                and len(prepare.probes) <= PROBES_PER_PART_MAX
                and len(prepare.written_keys) + len(prepare.read_keys) <= KEYS_PER_PART_MAX
            )
        case "decide":
            decide = step.decide
            is_valid = (
                decide.attempt_anchor_ms < ANCHOR_MS_MAX
                and len(decide.fingerprint) in (0, 8)
                and _is_valid_branch(decide.then, attempt)
                and (not decide.HasField("otherwise") or _is_valid_branch(decide.otherwise, attempt))
            )
        case _:
            is_valid = kind is not None and (kind != "finish" or step.finish in (FATE_ABORT, *COMMITTING))
    if (
        not is_valid
        or len(attempt) != ATTEMPT_BYTES
        or len(step.finished) > FORGOTTEN_MAX
        or is_resolve != (kind in SETTLING_KINDS)
        or not (kind in ("decide", "forget") or _is_part_of(request_id, attempt))
    ):
        raise UnknownCommand("invalid step of a transaction")
    return step


def is_valid_committed(part: CommittedPart) -> bool:
    return len(part.id) == PART_ID_BYTES and part.fate in COMMITTING


def is_valid_decision(decision: Decision) -> bool:
    """Whether its parts can be finished."""
    attempt = decision.attempt
    return len(attempt) == ATTEMPT_BYTES and decision.fate in COMMITTING and _are_parts_of(decision.parts, attempt)


def is_valid_report(report: Report) -> bool:
    """Whether replicas can parse the steps that a gateway builds from this report."""
    for branch in (report.then, report.otherwise):
        if branch.refusal and not is_refusal(branch.refusal):
            return False
        if branch.gained and not all(END in each.entry for each in branch.gained):
            return False
    return True


def _is_valid_branch(branch: Branch, attempt: bytes) -> bool:
    parts = branch.parts
    return (
        len(parts) <= PARTS_MAX
        and len(branch.gained) <= GAINED_MAX
        and branch.refused_at <= TRANSACTION_OPERATIONS_MAX
        and (not branch.refusal or is_refusal(branch.refusal))
        and _are_parts_of(parts, attempt)
    )


def _are_parts_of(parts: Sequence[PartName], attempt: bytes) -> bool:
    for part in parts[:]:  # noqa: SIM110 - a generator costs more than the usual single part
        if not (_is_part_of(part.id, attempt) and 0 < part.anchor_ms < ANCHOR_MS_MAX):
            return False
    return True


def _is_part_of(name: bytes, attempt: bytes) -> bool:
    return len(name) == PART_ID_BYTES and name.startswith(attempt)
