"""The members that a node keeps over restarts."""

import json

from support.gossip import member
from support.memory_engine import MemoryEngine

from ringhold.gossip.core.wire import encode
from ringhold.node.state.own_records.known_members import load_known_members, member_key
from ringhold.node.state.storage.checksums import add_checksum
from ringhold.node.state.storage.engine import WriteBatch


def test_a_stored_member_outside_of_the_limits_does_not_prevent_a_start() -> None:
    """An earlier version accepted generations up to 2^63 - 1, and stored them."""
    forged = json.loads(encode(member("b")))
    forged["generation"] = 2**63 - 1
    engine = MemoryEngine()
    batch = WriteBatch()
    batch.put(member_key("b"), add_checksum(json.dumps(forged).encode()))
    batch.put(member_key("c"), add_checksum(encode(member("c"))))
    engine.write(batch)
    assert load_known_members(engine) == (member("c"),)
