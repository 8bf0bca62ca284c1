"""Read tokens with any content, as a gateway checks them and as replicas compare them among other commands."""

from contextlib import suppress

from fuzz.choices import Choices
from fuzz.targets.transaction_steps import KEYS, apply, log_entry, restarted
from support.memory_engine import MemoryEngine

from ringhold.api.errors import InvalidRequest
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import LogEntry
from ringhold.api.proto.ringhold.v1.kv_pb2 import ReadRanges, TransactRequest
from ringhold.core.wire.read_tokens import decode_read_token, encode_read_token, spans_shards
from ringhold.core.wire.transactions import keys_of_transaction
from ringhold.node.requests.gateway.transaction_requests import operations_of
from ringhold.node.state.statemachine import operations
from ringhold.node.state.statemachine.encoding import decode_outcome
from ringhold.node.state.statemachine.operations import Command, wrap_command
from ringhold.node.state.statemachine.range_checks import RangeDigest

SHARD_KEYS = (b"{t}1", b"{t}2", b"{u}1")


def token(choices: Choices) -> bytes:
    """Mostly one that holds for an empty shard."""
    read = ReadRanges(hash_tag=b"t", edges=[b"", b""], digest=RangeDigest().value())
    if choices.byte() % 4 == 1:
        read.index, read.index_id = "u", 1
    if choices.byte() % 2:
        read.MergeFrom(choices.message(ReadRanges))
    return choices.octets() if choices.byte() > 240 else encode_read_token(read)


def check_request(tokens: list[bytes]) -> None:
    request = TransactRequest(when=[{"read_token": each} for each in tokens], then=[{"delete": {"key": b"k"}}])
    with suppress(InvalidRequest):
        operations_of(request, Limits())
        is_one_shard = not spans_shards(map(decode_read_token, tokens))
        assert not is_one_shard or b"{%b}" % decode_read_token(tokens[0]).hash_tag in keys_of_transaction(request)[0]


def comparing_entry(choices: Choices, catalog_stamp: int, now_ms: int) -> LogEntry:
    check_request(tokens := [token(choices) for _ in range(choices.pick((1, 1, 2)))])
    when = [operations.encode_operation(operations.CHECK_RANGES, SHARD_KEYS[0], each) for each in tokens]
    keys = [choices.pick((*SHARD_KEYS, *KEYS)) for _ in range(2)]
    then, otherwise = ([operations.encode_set(key, b"7", [("i", b"v")], ttl_ms=choices.byte() % 3)] for key in keys)
    command = Command(choices.take(2), now_ms, operations.encode_transaction(keys[0], when, then, otherwise), owner=b"")
    count = len(operations.parse_operations(command.operations))
    additions = [(count, operations.PRECISE_CONFLICTS, b"")] if now_ms % 2 else []
    return LogEntry(term=1, log_time_ms=now_ms, commands=[wrap_command(command.encode(), catalog_stamp, additions)])


def check(data: bytes) -> None:
    """A replica that pauses at every chance has the same outcomes and bytes as one that never does."""
    choices, steady, restless = Choices(data), MemoryEngine(), MemoryEngine()
    machine, pausing = restarted(steady), restarted(restless)
    while choices.has_more:
        if choices.byte() % 4:
            entry = comparing_entry(choices, machine.state.catalog_stamp, machine.state.log_time_ms + 1)
        else:
            entry = log_entry(choices, machine.state)
        expected = apply(machine, steady, entry, pauses=False)
        if (outcomes := apply(pausing, restless, entry, pauses=True)) is None:
            pausing = restarted(restless)  # it forgets how far it has compared
        while outcomes is None:
            outcomes = apply(pausing, restless, entry, pauses=True)
        for outcome, other in zip(expected, outcomes, strict=True):
            decode_outcome(outcome)
            assert other in (b"", outcome)
    assert steady.scan(b"\x02", b"\xff", limit=10_000) == restless.scan(b"\x02", b"\xff", limit=10_000)
