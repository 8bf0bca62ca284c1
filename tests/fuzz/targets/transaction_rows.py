"""The parts, decisions and claims in a snapshot. Their checksums are right."""

from fuzz.choices import Choices
from fuzz.targets.transaction_steps import ATTEMPTS, ENTRIES, FATES, GROUP, apply, log_entry, restarted, step_command
from support.memory_engine import MemoryEngine
from support.scrubbing import damage_in

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Claim, Decision, GroupState, PreparedPart
from ringhold.node.requests.transactions.parts import finish_commands
from ringhold.node.state.statemachine.encoding import decode_outcome
from ringhold.node.state.statemachine.operations import parse_command
from ringhold.node.state.statemachine.steps import part_id
from ringhold.node.state.storage.checksums import Damaged, add_checksum
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.keyspace import Kind, prefix, state_key


def row(choices: Choices) -> tuple[bytes, bytes]:
    """The key and the payload of a row that a replica could write, sometimes with other fields or bytes."""
    kind = choices.pick((Kind.PREPARED, Kind.DECISION, Kind.CLAIM))
    if kind is Kind.PREPARED:
        command = step_command(choices, 1)
        name, content = command.request_id, PreparedPart(command=command.encode())
    elif kind is Kind.DECISION:
        name = choices.pick(ATTEMPTS)
        content = Decision(attempt=name, fate=choices.pick(FATES), parts=[{"id": part_id(name, 0), "anchor_ms": 1}])
    else:
        name, content = choices.pick(ENTRIES), Claim(keys=[b"k"])
    if (fault := choices.byte() % 8) > 4:
        content.MergeFrom(choices.message(type(content)))
    payload = content.SerializeToString() + (choices.octets() if fault == 4 else b"")
    return prefix(kind, GROUP) + (choices.octets() if fault == 3 else name), payload


def installed(choices: Choices) -> MemoryEngine:
    """The state mostly counts the rows."""
    engine, batch = MemoryEngine(), WriteBatch()
    rows = {key: add_checksum(payload) for key, payload in (row(choices) for _ in range(1 + choices.byte() % 3))}
    kinds = [key[0] for key in rows]
    state = GroupState(
        prepared_parts=kinds.count(Kind.PREPARED),
        prepared_bytes=sum(len(stored) for key, stored in rows.items() if key[0] == Kind.PREPARED),
        decisions=kinds.count(Kind.DECISION),
        claims=kinds.count(Kind.CLAIM),
    )
    if choices.byte() % 4 == 3:
        counter = choices.pick(("prepared_parts", "prepared_bytes", "decisions", "claims"))
        setattr(state, counter, choices.number(62))
    batch.changes.update({**rows, state_key(GROUP): add_checksum(state.SerializeToString())})
    engine.write(batch)
    return engine


def check(data: bytes) -> None:
    """The replica counts as damaged, or applies further steps. A scrub finds whatever it stops for."""
    choices = Choices(data)
    engine = installed(choices)
    damage = damage_in(engine, GROUP)
    try:
        machine = restarted(engine)
    except Damaged:
        assert damage
        return
    for decision in machine.parts.decisions.values():  # a leader sends these
        for _, command in finish_commands(decision.parts, decision.fate):
            parse_command(command.encode())
    try:
        while choices.has_more:
            for outcome in apply(machine, engine, log_entry(choices, machine.state), pauses=False):
                decode_outcome(outcome)
    except Damaged:
        assert damage
