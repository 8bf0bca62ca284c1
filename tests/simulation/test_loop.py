"""The event loop with virtual time."""

import asyncio
import signal
from contextvars import ContextVar

import pytest
from simulation.world.loop import Deadlock, Process, SimulationLoop, simulate
from support.virtual_time import pass_time

COLOUR: ContextVar[str] = ContextVar("colour", default="none")


async def note_after(seconds: float, notes: list[object], what: object) -> None:
    await pass_time(seconds)
    notes.append(what)


def running() -> SimulationLoop:
    loop = asyncio.get_running_loop()
    assert isinstance(loop, SimulationLoop)
    return loop


def test_time_jumps_to_the_next_timer() -> None:
    """An hour of sleep takes an hour of virtual time, also for timeouts."""

    async def scenario() -> float:
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(3600):
                await asyncio.Event().wait()
        return asyncio.get_running_loop().time()

    assert simulate(scenario()) == 3600


def test_timers_of_the_same_time_run_in_order() -> None:
    """Timers that are due at the same time run in the order of their creation, even if others were cancelled."""

    async def scenario() -> list[object]:
        notes: list[object] = []
        loop = asyncio.get_running_loop()
        timers = [loop.call_at(5, notes.append, number) for number in range(20)]
        for timer in timers[::3]:
            timer.cancel()
        await note_after(6, notes, "end")
        return notes

    assert simulate(scenario()) == [*(number for number in range(20) if number % 3), "end"]


def test_a_deadlock_is_detected() -> None:
    """Waiting without a timer raises Deadlock."""
    with pytest.raises(Deadlock):
        simulate(asyncio.Event().wait())


@pytest.mark.timeout(300, method="signal")
@pytest.mark.parametrize("interrupted", ["task", "callback"])
def test_the_timeout_of_a_test_ends_its_simulation(interrupted: str) -> None:
    """It does so although the scenario handles all errors, as the simulator does."""
    notes: list[object] = []

    def time_out() -> None:
        signal.raise_signal(signal.SIGALRM)
        notes.append("not interrupted")

    async def work() -> None:
        time_out()

    async def scenario() -> None:
        running().set_exception_handler(lambda *_: None)
        if interrupted == "task":
            await asyncio.gather(work(), return_exceptions=True)
        else:
            running().call_soon(time_out)
        await note_after(1, notes, "not stopped")

    with pytest.raises(pytest.fail.Exception, match="Timeout"):
        simulate(scenario())
    assert notes == []


def test_an_exited_process_runs_no_callbacks() -> None:
    """After a process has exited, not even its `finally` blocks run. Other processes continue."""

    async def scenario() -> list[object]:
        notes: list[object] = []

        async def work() -> None:
            try:
                await note_after(2, notes, "too late")
            finally:
                notes.append("finally")

        process = Process("n1")
        task = process.run(asyncio.ensure_future, work())
        await note_after(1, notes, "one")
        running().terminate(process)
        task.cancel()
        await note_after(5, notes, "six")
        return list(notes)

    assert simulate(scenario()) == ["one", "six"]


def test_a_paused_process_continues_in_order() -> None:
    """Callbacks that become due during a pause run after it, in order."""

    async def scenario() -> list[object]:
        notes: list[object] = []
        process = Process("n1")
        process.run(asyncio.ensure_future, note_after(1, notes, "one"))
        process.run(asyncio.ensure_future, note_after(2, notes, "two"))
        await pass_time(0.5)
        process.paused_callbacks = []
        await note_after(5, notes, "pause over")
        running().resume(process)
        await note_after(1, notes, "end")
        return notes

    assert simulate(scenario()) == ["pause over", "one", "two", "end"]


def test_a_suspension_delays_timers() -> None:
    """A suspension delays the timers of its process by its duration, but not those of others."""

    async def scenario() -> list[object]:
        notes: list[object] = []
        process, other = Process("n1"), Process("n2")
        process.run(asyncio.ensure_future, note_after(2, notes, "suspended"))
        other.run(asyncio.ensure_future, note_after(3, notes, "other"))
        await pass_time(0.5)
        running().suspend(process, 5)
        await note_after(5, notes, "goes on")
        running().resume(process)
        await note_after(1, notes, "not yet")
        await note_after(1, notes, "end")
        return notes

    assert simulate(scenario()) == ["other", "goes on", "not yet", "suspended", "end"]


def test_a_countdown_ends_a_process_between_two_callbacks() -> None:
    """The countdown counts the callbacks of its own process only."""

    async def scenario() -> list[object]:
        notes: list[object] = []

        async def count() -> None:
            for number in range(100):
                notes.append(number)
                await asyncio.sleep(0)

        process = Process("n1")
        process.countdown = 4
        process.on_countdown = lambda: running().terminate(process)
        process.run(asyncio.ensure_future, count())
        await note_after(1, notes, "end")
        return notes

    assert simulate(scenario()) == [0, 1, 2, "end"]


def test_a_task_keeps_its_context() -> None:
    """A task keeps the context in which it was created."""

    async def colour() -> str:
        await asyncio.sleep(0)
        return COLOUR.get()

    async def scenario() -> list[str]:
        COLOUR.set("red")
        red = asyncio.ensure_future(colour())
        COLOUR.set("blue")
        return [await red, await asyncio.ensure_future(colour())]

    assert simulate(scenario()) == ["red", "blue"]
