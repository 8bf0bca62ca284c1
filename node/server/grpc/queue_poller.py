"""Passes the events of a completion queue to the event loop.

While the event loop is idle, a thread waits for the next event. It passes it on and pauses: until the loop is idle
again, the loop polls the queue itself, once per iteration. So one wake-up serves all events of a burst, and a busy loop
does not compete with the thread for the interpreter's lock (GIL).
"""

import asyncio
import threading
from collections import deque
from queue import SimpleQueue

from ...runtime.event_loop import NodeEventLoop
from .completion_queue import CompletionQueue, QueueEvent

EVENTS_PER_ITERATION_MAX = 64
"""More events wait for the next iteration of the event loop, so that sockets and timers get their turn."""


def ignore(_: QueueEvent) -> None:
    """The tag of operations whose completion changes nothing. The thread does not pass their events on."""


class QueuePoller:
    """Calls the tag of each event on the running event loop, between `start` and `join`.

    Any event loop will do, but only a NodeEventLoop polls in each iteration. On others the thread waits for each burst.
    """

    def __init__(self, queue: CompletionQueue) -> None:
        self._queue = queue
        self._thread = threading.Thread(target=self._run, name="grpc-queue", daemon=True)
        self._resume = SimpleQueue[None]()
        """Has an item when the thread may wait for events again."""
        self._is_thread_waiting = True

    def start(self) -> None:
        self._loop = asyncio.get_running_loop()
        if isinstance(self._loop, NodeEventLoop):
            self._loop.add_poll(self._poll)
        self._thread.start()

    def join(self) -> None:
        """Return when the thread has ended. Only after the queue was closed."""
        if isinstance(self._loop, NodeEventLoop):
            self._loop.remove_poll(self._poll)
        self._resume.put(None)
        self._thread.join()

    def _run(self) -> None:
        """The thread: wait for an event, pass it on, and pause while the event loop polls."""
        while self._pass_next_event():
            self._resume.get()

    def _pass_next_event(self) -> bool:
        """Returns false if no event follows, because the queue or the event loop is closed."""
        event = self._queue.wait()
        while event is not None and event.tag is ignore:
            del event  # it would keep its call in memory until the next event
            event = self._queue.wait()
        if event is None:
            return False
        try:
            self._loop.call_soon_threadsafe(self._take_over, event)
        except RuntimeError:  # the event loop was closed without a stop of the server
            return False
        return True

    def _take_over(self, event: QueueEvent) -> None:
        try:
            event.tag(event)
        finally:
            if isinstance(self._loop, NodeEventLoop):
                self._is_thread_waiting = False
            else:
                self._schedule_events()
                self._resume.put(None)

    def _poll(self, is_idle: bool) -> bool:
        """Called by a NodeEventLoop in each iteration."""
        if self._is_thread_waiting:
            assert self._thread.is_alive(), "the thread that waits for gRPC calls has failed"  # the process must end
            return False
        if self._schedule_events():
            return True
        if is_idle:
            self._is_thread_waiting = True
            self._resume.put(None)
        return False

    def _schedule_events(self) -> bool:
        """Schedule one callback for the events in the queue. Returns whether there was one."""
        events: deque[QueueEvent] = deque()
        count, poll = 0, self._queue.poll
        while count < EVENTS_PER_ITERATION_MAX and (event := poll()) is not None:
            count += 1
            if event.tag is not ignore:
                events.append(event)
        if events:
            self._loop.call_soon(self._pass_events, events)
        return count > 0

    def _pass_events(self, events: deque[QueueEvent]) -> None:
        try:
            while events:
                event = events.popleft()
                event.tag(event)
        finally:
            if events:  # a tag has raised an exception, which the loop reports
                self._loop.call_soon(self._pass_events, events)
