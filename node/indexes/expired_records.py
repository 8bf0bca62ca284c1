"""Removes expired records ahead of their turn, so that no index fails for a record that no read finds.

Passing over such a record is not enough: a ready index has the entries of all stored rows (P15), and replicas look for
explicit entries themselves when they log a definition.
"""

from collections.abc import Iterable

from ...api._internal.wire.commands import MUTATIONS_PER_COMMAND_MAX
from ..context import NodeContext
from ..router.outcomes import check_answered
from ..router.router import Router
from ..statemachine.encoding import split_expiry
from ..statemachine.expiry import expiry_time_ms
from ..statemachine.operations import CHECK, Command, encode_operation
from ..statemachine.records import RecordStateMachine
from ..storage.checksums import verify_checksum
from ..storage.keyspace import row_key


def is_expired(key: bytes, group: int, context: NodeContext, router: Router) -> bool:
    """Whether the next command of this leader that names the key removes its record. Raises Damaged."""
    machine = router.groups.state_machine(group)
    assert isinstance(machine, RecordStateMachine)
    if not machine.state.expiring_keys or key in machine.parts.locks.holders:
        return False
    stored = context.engine.get(row_key(group, key))
    now_ms = expiry_time_ms(machine.state, router.groups.log_time_ms(group))
    return stored is not None and 0 < split_expiry(verify_checksum(stored))[1] <= now_ms


async def remove_expired(keys: Iterable[bytes], group: int, context: NodeContext, router: Router) -> None:
    """Log a command that names the keys. A record that was renewed meanwhile stays. Raises as `Proposals.propose`."""
    checks = [encode_operation(CHECK, key) for key in keys]
    assert 0 < len(checks) <= MUTATIONS_PER_COMMAND_MAX
    now_ms = router.groups.log_time_ms(group)
    command = Command(b"expiry/" + context.rng.randbytes(16), now_ms, b"".join(checks))
    check_answered(await router.proposals.propose(group, command.encode(), now_ms, len(checks)))
