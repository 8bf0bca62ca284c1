"""The supervisor reports every failure of a task."""

import asyncio

import pytest
from support.virtual_time import run_ready_tasks, virtual_time

from ringhold.node.base.runtime.fatal import FatalError
from ringhold.node.base.runtime.supervisor import Supervisor


class Reports:
    """The reported failures."""

    def __init__(self) -> None:
        self.failures: list[tuple[str, str]] = []
        self.supervisor = Supervisor(lambda name, error: self.failures.append((name, str(error))))


async def fail(message: str) -> None:
    raise ValueError(message)


async def run_forever() -> None:
    await asyncio.Event().wait()


@virtual_time
async def test_only_the_first_failure_is_reported() -> None:
    """Later failures are often consequences. Returning and cancellation are no failures."""
    reports = Reports()
    reports.supervisor.spawn("returns", run_ready_tasks(1))
    reports.supervisor.spawn("cancelled", run_forever()).cancel()
    await run_ready_tasks()
    assert reports.failures == []
    reports.supervisor.spawn("first", fail("cause"))
    reports.supervisor.spawn("second", fail("consequence"))
    await run_ready_tasks()
    reports.supervisor.report_failure("third", ValueError("outside a task"))
    assert reports.failures == [("first", "cause")]
    await reports.supervisor.stop()


@virtual_time
async def test_failure_outside_of_a_task() -> None:
    """`report_failure` is for callbacks and handlers, which have no task."""
    reports = Reports()
    reports.supervisor.report_failure("callback", ValueError("cause"))
    assert reports.failures == [("callback", "cause")]


@virtual_time
async def test_a_request_can_not_stop_the_node() -> None:
    """Unless the node itself is broken. The request is always answered."""
    reports, request_errors, answers = Reports(), list[str](), list[str]()
    supervisor = Supervisor(reports.supervisor.report_failure, lambda name, _: request_errors.append(name))
    supervisor.spawn_request("query", fail("a bug"), lambda: answers.append("query"))
    await run_ready_tasks()
    assert (request_errors, reports.failures) == (["query"], [])
    supervisor.report_request_error("read", FatalError("the disk"))
    assert (answers, reports.failures) == (["query"], [("read", "the disk")])


@virtual_time
async def test_unexpected_exceptions_are_reported_and_raised() -> None:
    """Expected exceptions and cancellation are not reported."""
    reports = Reports()
    for error in (KeyError("expected"), asyncio.CancelledError()):
        with pytest.raises(type(error)), reports.supervisor.report_unexpected("handler", LookupError):
            raise error
    assert reports.failures == []
    with pytest.raises(ZeroDivisionError), reports.supervisor.report_unexpected("handler", LookupError):
        raise ZeroDivisionError("bug")
    assert reports.failures == [("handler", "bug")]


@virtual_time
async def test_stop_ends_all_tasks() -> None:
    """This includes tasks that are started during the stop."""
    reports = Reports()
    late: list[asyncio.Task[None]] = []

    async def spawns_at_its_end() -> None:
        try:
            await run_forever()
        finally:
            late.append(reports.supervisor.spawn("late", run_forever()))

    tasks = [reports.supervisor.spawn("loop", run_forever()), reports.supervisor.spawn("parent", spawns_at_its_end())]
    await run_ready_tasks()
    await reports.supervisor.stop()
    assert all(task.done() for task in [*tasks, *late])
    assert len(late) == 1
    await reports.supervisor.stop()
    assert reports.failures == []


async def test_stop_with_tasks_that_have_already_ended() -> None:
    """They do not delay the stop."""
    supervisor = Supervisor(lambda _name, error: pytest.fail(str(error)))
    task = supervisor.spawn("short", asyncio.sleep(0))
    asyncio.get_running_loop().call_soon(task.cancel)
    await asyncio.gather(task, return_exceptions=True)
    await asyncio.wait_for(supervisor.stop(), timeout=5)
