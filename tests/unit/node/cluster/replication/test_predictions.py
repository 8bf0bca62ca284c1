"""A leader rehearses its pending commands again after one has failed."""

from functools import partial

from support.memory_engine import MemoryEngine
from support.virtual_time import virtual_time

from ringhold.core.language.slicing import finished
from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.cluster.replication.pending import LeadershipLost
from ringhold.node.cluster.replication.predictions import Predictions
from ringhold.node.state.statemachine.encoding import decode_row
from ringhold.node.state.statemachine.locks import Locks
from ringhold.node.state.statemachine.operations import encode_set, parse_operations
from ringhold.node.state.statemachine.rehearsal import Rehearsal

GROUP = 1
KEYS = [b"a", b"b", b"c", b"d"]


def after_a_failure():
    """The predictions for a Set of each of the KEYS, of which the first has failed, and what reads their rows."""
    predictions = Predictions(engine=MemoryEngine(), clock=LoopClock())
    read = partial(predictions.row, GROUP, 0, Locks())
    for key in KEYS:
        operations, rehearsal = parse_operations(encode_set(key, b"1")), Rehearsal(read=read, revision=0)
        finished(rehearsal.run(operations))
        predictions.add((GROUP, key), operations, rehearsal)
    predictions.complete((GROUP, b"a"), LeadershipLost())
    return predictions, read


@virtual_time
async def test_a_command_that_ends_during_a_pause_leaves_no_expected_row():
    """Nothing would remove that row, so every later patch of its key would be computed from it."""
    predictions, read = after_a_failure()
    steps = predictions.renew(GROUP, read, 0)
    next(steps)
    for key in b"b", b"c":
        predictions.complete((GROUP, key), LeadershipLost())
    assert len(list(steps)) == 1
    assert [row and decode_row(row).value for row in map(read, KEYS)] == [b"", b"", b"", b"1"]


@virtual_time
async def test_the_next_patch_rehearses_again_if_one_is_dropped_during_a_pause():
    """Its caller has gone, or its transaction has ended. Patches without the expected rows would all be rejected."""
    predictions, read = after_a_failure()
    next(predictions.renew(GROUP, read, 0))
    finished(predictions.renew(GROUP, read, 0))
    assert [row and decode_row(row).value for row in map(read, KEYS)] == [b"", b"1", b"1", b"1"]
    assert list(predictions.renew(GROUP, read, 0)) == []
