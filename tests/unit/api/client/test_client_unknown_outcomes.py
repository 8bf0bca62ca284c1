"""What an InDoubt error contains, so that each mutation with an unknown outcome can be resolved."""

from typing import Any

from support.client_core import PARTITIONS, batch_results, core_with_topology, error, fail_attempts, only_call

from ringhold.api.client._core.calls import AttemptFailed, Finish, ResponseReceived
from ringhold.api.client.operations import Set
from ringhold.api.errors import RingholdError
from ringhold.core.wire.commands import MUTATIONS_PER_COMMAND_MAX, command_id
from ringhold.ring.hashing import partition_of


def test_each_unknown_outcome_of_a_batch_has_its_key_and_command() -> None:
    """The client splits the mutations of a partition into commands in the same way as the gateway."""
    core = core_with_topology()
    own_key, *keys = [key for key in (b"k%d" % n for n in range(900)) if partition_of(key, PARTITIONS) == 1]
    own = [Set(own_key, "v", request_id=b"own id", anchor=6_000)]
    call = only_call(core.batch([*own, *(Set(key, "v", anchor=7_000) for key in keys)], b"batch id", None))
    _, ended = fail_attempts(call, call.start(0.0), error("CONNECTION_LOST"))
    assert isinstance(ended, Finish)
    assert len(keys) > 2 * MUTATIONS_PER_COMMAND_MAX
    first, *others = ended.result
    assert (first.key, first.request_id, first.anchor) == (own_key, b"own id", 6_000)
    assert [(unknown.key, unknown.request_id, unknown.anchor) for unknown in others] == [
        (key, command_id(b"batch id", number), 7_000) for number, key in enumerate(keys)
    ]
    assert {unknown.request_id for unknown in others} == {b"batch id", b"batch id/1", b"batch id/2"}


def batch_whose_second_command_fails(returned: RingholdError) -> tuple[Any, Any]:
    """The call, and its effect after a response in which only the first command is applied."""
    keys = [key for key in (b"k%d" % n for n in range(900)) if partition_of(key, PARTITIONS) == 1]
    keys = keys[: MUTATIONS_PER_COMMAND_MAX + 1]
    call = only_call(core_with_topology().batch([Set(key, "v") for key in keys], None, None))
    response = batch_results(call.start(0.0).request, {keys[-1]: returned})
    return call, call.handle(ResponseReceived(response), 0.0)


def test_a_failed_retry_of_a_batch_keeps_the_results_of_applied_commands() -> None:
    """The retry contains them again, and its error says nothing about them."""
    call, effect = batch_whose_second_command_fails(error("OVERLOADED"))
    _, ended = fail_attempts(call, effect, error("PERMISSION_DENIED"))
    *applied, last = ended.result
    assert {type(each) for each in applied} == {int}
    assert last.reason == "PERMISSION_DENIED"


def test_a_batch_keeps_its_anchor_once_a_command_is_applied() -> None:
    """Under a new anchor that command would be applied again (P3)."""
    _, ended = batch_whose_second_command_fails(error("REQUEST_EXPIRED", log_time_ms="900000"))
    assert isinstance(ended, Finish)
    assert ended.result[-1].reason == "REQUEST_EXPIRED"


def test_errors_of_a_leader_have_the_log_time_of_the_partition() -> None:
    """The client uses it as the next anchor, also if the error is part of a batch."""
    for reason in ["KEY_NOT_FOUND", "REQUEST_ID_REUSED", "REQUEST_ABORTED", "DEDUPE_FULL"]:
        for anchor_of in (anchor_after_a_set, anchor_after_a_batch):
            assert anchor_of(error(reason, log_time_ms="9000")) == 9_000


def anchor_after_a_set(returned: RingholdError) -> int:
    core = core_with_topology()
    call = core.mutate(Set("k", "v"), 0.5)
    call.start(0.0)
    call.handle(AttemptFailed(returned), 0.0)
    effect: Any = core.mutate(Set("k", "v")).start(0.0)
    return int(effect.request.anchor)


def anchor_after_a_batch(returned: RingholdError) -> int:
    core = core_with_topology()
    call = only_call(core.batch([Set("k", "v")], None, 0.5))
    effect: Any = call.start(0.0)
    call.handle(ResponseReceived(batch_results(effect.request, {b"k": returned})), 0.0)
    effect = core.mutate(Set("k", "v")).start(0.0)
    return int(effect.request.anchor)


def test_a_repeated_batch_has_the_anchor_of_its_operations() -> None:
    """With the present log time it would be another command."""
    call = only_call(core_with_topology().batch([Set("k", "1"), Set("k", "2", anchor=5)], b"batch id", None))
    assert [each.set.anchor for each in call.start(0.0).request.operations] == [5, 5]
