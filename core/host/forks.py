"""Keeps the clients of a process working across forks. See docs/reference/python.md.

gRPC survives a fork only if no thread is inside it. So a fork waits until all *attempts* (single tries of a call) have
ended or are cancelled, and new ones wait. The child has copies of its parent's channels, but not the threads that serve
them: using, closing or freeing one could wait forever. So it leaks them, and opens its own.

OpenSSL and the resolver have locks too, which a child would inherit as taken. The clients' own threads therefore
*postpone* forks while they may hold one.
"""

import atexit
import ctypes
import gc
import os
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from math import inf
from typing import TYPE_CHECKING, Protocol, TypeAlias
from weakref import WeakSet, finalize

from .system import around_forks, now_s

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop

ATTEMPT_PATIENCE_S = 1.0
"""How long a fork waits for an attempt before it cancels it. The call then tries again."""

FORK_DELAY_S_MAX = 10.0
"""How long a fork waits at all. If an attempt has still not ended, the child can't use gRPC."""

CANCELLATION_S = 0.05
"""The time that grpc.aio gets to end a cancelled call, which it does not report. It usually needs less than 1 ms."""

UNSEEN_STEP_S = 0.05
"""The time that a thread gets for a step whose end nothing reports. It usually needs less than 1 ms."""

POLL_INTERVAL_S = 0.001
"""Forks and attempts both poll: a signal handler that interrupts a lock's holder could wait for it forever."""

Attempt: TypeAlias = tuple[int, float, Callable[[], None]]
"""The thread that is inside gRPC, how long a fork waits for it, and what cancels its attempt."""

ENDING = "the interpreter is ending and has stopped its threads: use the client in `atexit`, not in `__del__`"
START_WITHOUT_FORK = 'or start the process without a fork, with the start method "spawn" or "forkserver"'


class AsyncCalls(Protocol):
    """The calls of a client on one event loop. If one ends in a child, gRPC may abort it, whatever the child does."""

    loop: "AbstractEventLoop"

    def cut_calls(self) -> bool:
        """Cancels the open calls, which try again after the fork. Returns whether there were any."""


class Closable(Protocol):
    def close(self) -> None: ...


class ForkGuard:
    """Coordinates the clients of this process with its forks."""

    def __init__(self) -> None:
        self.pid = os.getpid()
        self.channels: WeakSet[object] = WeakSet()
        self.sockets: WeakSet[Closable] = WeakSet()
        """The sockets of direct connections. A child closes its copies, so that it takes none of its parent's data."""
        self.loops: WeakSet[AsyncCalls] = WeakSet()
        self.loop_threads: set[int] = set()
        """The threads in which an AsyncClient has been used."""
        self.has_garbage = False
        """Set when channels of grpc.aio were dropped. Its thread ends only when the last one is freed."""
        self._attempts: list[Attempt] = []
        self._forking: set[int] = set()  # the threads that are forking now
        self._postponing: set[int] = set()  # the threads that are inside `postponed`
        self._postponed_until = -inf
        self._has_used_grpc = False
        self._is_idle = False  # whether `_prepare` has seen the attempts of all other threads end
        self._has_async_thread = False
        self._problem = ""  # why this child can't use gRPC, or empty
        self._async_problem = ""  # the same for grpc.aio alone
        self._is_first_before_forks = False

    @property
    def is_forking(self) -> bool:
        return bool(self._forking)

    @property
    def _must_wait(self) -> bool:
        """Whether another thread is forking. The one that forks may use a client in a hook of its own."""
        return bool(self._forking) and threading.get_ident() not in self._forking

    @property
    def has_attempts(self) -> bool:
        return bool(self._attempts)

    def watch_forks(self) -> None:
        around_forks(before=self._prepare, in_parent=self._resume, in_child=self.notice_fork)

    def add_channel(self, channel: object, *, is_blocking: bool) -> None:
        """Registers a new channel, which a forked child must never free."""
        self.channels.add(channel)
        finalize(channel, self.note_channel_end).atexit = False  # for one that is dropped without being closed
        self._has_used_grpc = True
        if is_blocking and not self._is_first_before_forks:
            # With GRPC_ENABLE_FORK_SUPPORT=1, gRPC has just registered a function that stops its threads, without which
            # no stream can end. The function that is registered last runs first.
            self._is_first_before_forks = True
            self.watch_forks()

    def enter(self, attempt: Attempt) -> None:
        """Registers an attempt, once no other thread is forking. `leave` must follow, even after an interruption."""
        self._attempts.append(attempt)
        while self._forking and attempt[0] not in self._forking:  # registered first, so that no fork misses it
            self.leave(attempt)
            self.wait()
            self._attempts.append(attempt)

    def wait(self) -> None:
        while self._must_wait:
            time.sleep(POLL_INTERVAL_S)

    def leave(self, attempt: Attempt) -> None:
        if attempt in self._attempts:
            self._attempts.remove(attempt)

    @contextmanager
    def postponed(self) -> Iterator[None]:
        """Keeps forks out of a block, which must not wait for the network, nor run inside an attempt or another block.

        Unlike an attempt, it leaves gRPC usable in a child that has bypassed Python's hooks.
        """
        thread = threading.get_ident()
        try:
            self._postponing.add(thread)
            while self._must_wait:  # registered first, so that no fork misses it
                self._postponing.discard(thread)
                self.wait()
                self._postponing.add(thread)
            yield
        finally:
            self._postponing.discard(thread)

    def postpone_briefly(self) -> None:
        """Keeps forks out of this thread's next moment, such as its own end."""
        with self.postponed():
            self._postponed_until = now_s() + UNSEEN_STEP_S

    def note_channel_end(self) -> None:
        """Keeps forks out of the next moment.

        After its last channel, gRPC shuts down in threads of its own. A fork meanwhile can hang either process.
        """
        self._postponed_until = now_s() + UNSEEN_STEP_S

    def check(self, *, is_blocking: bool) -> None:
        """Raises RuntimeError if a fork has left gRPC unusable in this process."""
        if problem := self._problem or ("" if is_blocking else self._async_problem):
            raise RuntimeError(f"gRPC can't be used in this forked process: {problem}, {START_WITHOUT_FORK}")

    def notice_fork(self) -> None:
        """Resets the state in a new child. Clients call it too, because servers such as uWSGI bypass Python's hooks."""
        if self.pid == os.getpid():
            return
        for channel in list(self.channels):
            ctypes.pythonapi.Py_IncRef(ctypes.py_object(channel))  # not even the end of the interpreter frees it
        for each in list(self.sockets):
            each.close()
        if self._other_attempts() and not self._is_idle:
            self._problem = "another thread was in a call of a client during the fork. Fork before threads use clients"
        if self._has_used_grpc and os.environ.get("GRPC_ENABLE_FORK_SUPPORT", "").lower() in {"0", "false", "no"}:
            self._problem = "GRPC_ENABLE_FORK_SUPPORT turns its support for forks off. Unset this variable"
        if self._has_async_thread or has_async_thread():
            self._async_problem = "its parent had an AsyncClient connected. Close that before the fork, use Client here"
        self._attempts, self._forking, self._is_idle = [], set(), False
        self._postponing, self._postponed_until = set(), -inf
        self.loops, self.loop_threads = WeakSet(), set()
        self.pid = os.getpid()

    def _prepare(self) -> None:
        self.notice_fork()
        if threading.get_ident() in self._forking:
            return
        if self.has_garbage and has_async_thread():
            self.has_garbage = False
            gc.collect()
        self._has_async_thread = has_async_thread()
        self._forking.add(threading.get_ident())
        if sum(calls.cut_calls() for calls in list(self.loops)):
            time.sleep(CANCELLATION_S)
        began_at = now_s()
        while (attempts := self._other_attempts()) and (waited_s := now_s() - began_at) < FORK_DELAY_S_MAX:
            for _, patience_s, cancel in attempts:
                if waited_s >= patience_s:
                    cancel()
            time.sleep(POLL_INTERVAL_S)
        self._is_idle = not attempts
        while self._is_postponed() and now_s() - began_at < FORK_DELAY_S_MAX:
            time.sleep(POLL_INTERVAL_S)
        self._has_async_thread |= has_async_thread()  # a block that postponed this fork may have started it

    def _resume(self) -> None:
        self._is_idle = self._is_idle and len(self._forking) > 1
        self._forking.discard(threading.get_ident())

    def _is_postponed(self) -> bool:
        """A signal handler can fork inside a block of its own thread, which can't end before the fork."""
        return bool(self._postponing - {threading.get_ident()}) or now_s() < self._postponed_until

    def _other_attempts(self) -> list[Attempt]:
        return [attempt for attempt in self._attempts.copy() if attempt[0] != threading.get_ident()]


def has_async_thread() -> bool:
    """Whether the one thread runs that serves all channels of grpc.aio. No child starts it again."""
    return any(thread.name.endswith("(_poll_wrapper)") for thread in threading.enumerate())


def check_same_process(pid: int) -> None:
    """Raises RuntimeError in a fork of the process that holds a lock: the child must not release it."""
    if pid != os.getpid():
        raise RuntimeError(f"process {pid} holds this lock, so its fork {os.getpid()} can't release it")


FORKS = ForkGuard()
FORKS.watch_forks()
atexit.register(FORKS.notice_fork)
