"""The members that gossip keeps over restarts, with the highest generation and nonce of each."""

from collections.abc import Iterable
from contextlib import suppress

from ringhold.core.language.keys import prefix_end
from ringhold.gossip.core.member import Member, as_unseen
from ringhold.gossip.core.wire import WireError, decode, encode

from ...base.runtime.supervisor import Supervisor
from ..storage.checksums import Damaged, add_checksum, verify_checksum
from ..storage.engine import Engine, Row, WriteBatch
from ..storage.keyspace import node_key

MEMBER_PREFIX = node_key("member/")
MEMBERS_PER_SCAN = 4_096


class KnownMembers:
    """Stores members in the engine. Each change is written at once, and synced soon by a task of its own."""

    def __init__(self, engine: Engine, supervisor: Supervisor) -> None:
        self._engine = engine
        self._supervisor = supervisor

    def save(self, member: Member) -> None:
        """Store a member. Replaces the one with the same node id."""
        batch = WriteBatch()
        batch.put(member_key(member.node.id), add_checksum(encode(member)))
        self._write(batch)

    def delete(self, node_id: str) -> None:
        batch = WriteBatch()
        batch.delete(member_key(node_id))
        self._write(batch)

    def _write(self, batch: WriteBatch) -> None:
        self._engine.write(batch)
        self._supervisor.spawn("sync_known_members", self._engine.sync())


def load_known_members(engine: Engine) -> tuple[Member, ...]:
    """All stored members. Raises Damaged."""
    return decode_members(engine.scan(MEMBER_PREFIX, prefix_end(MEMBER_PREFIX), limit=MEMBERS_PER_SCAN))


def decode_members(rows: Iterable[Row]) -> tuple[Member, ...]:
    """The members in the rows under MEMBER_PREFIX. Raises Damaged.

    Leaves out records that gossip would refuse, which an earlier version with other limits has stored. The next record
    of the member replaces them.
    """
    members = []
    for _, stored in rows:
        with suppress(WireError):
            members.append(decode(verify_checksum(stored), Member))
    return tuple(members)


def stage_unseen_member(engine: Engine, node_id: str, batch: WriteBatch) -> None:
    """Forget the generation of a stored member, so that any of its processes is accepted. Its addresses stay."""
    stored = engine.get(member_key(node_id))
    if stored is None:
        return
    with suppress(Damaged, WireError):  # no generation is read from such a record
        member = decode(verify_checksum(stored), Member)
        batch.put(member_key(node_id), add_checksum(encode(as_unseen(member))))


def member_key(node_id: str) -> bytes:
    return MEMBER_PREFIX + node_id.encode()
