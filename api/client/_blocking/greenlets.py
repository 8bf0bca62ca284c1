"""Lets the blocking client yield to other greenlets in a process that gevent has patched.

See docs/reference/python.md.
"""

import sys
from collections.abc import Callable
from functools import cache
from typing import Any

import grpc

from ...connecting.dialer import LOOKUPS_MAX
from .._transport.channels import Stubs

THREADS_FOR_OTHERS = 10
"""The default size of gevent's pool of threads, which also resolves names."""


def is_patched_by_gevent() -> bool:
    """Whether gevent has patched threading. Ask when a channel is opened: gunicorn patches after the imports."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("threading"))


def check_streams_work() -> None:
    """Raises RuntimeError under eventlet. The threads of gRPC's streams would be greenlets there that never yield."""
    patcher = sys.modules.get("eventlet.patcher")
    if patcher is not None and patcher.is_monkey_patched("thread"):
        raise RuntimeError("gRPC does not support eventlet, so watches and waiting for locks need gevent or threads")


def prepare_for_channel(channels: int) -> None:
    """Grows gevent's thread pool before a channel is opened.

    gRPC takes one thread for each channel with calls, and so does each lookup of a node's name.
    """
    threads = sys.modules["gevent"].get_hub().threadpool
    threads.maxsize = max(threads.maxsize, THREADS_FOR_OTHERS + LOOKUPS_MAX + channels)
    _turn_on_support()


@cache
def _turn_on_support() -> None:
    from grpc.experimental.gevent import init_gevent

    init_gevent()


def yielding(stubs: Stubs) -> Stubs:
    """The stubs with futures in place of blocking calls.

    A blocking call would take a thread of the pool for itself. If its greenlet were killed or timed out, gRPC would
    free the queue on which this thread waits.
    """

    def with_future(stub: Any) -> Callable[..., Any]:
        def call(request: object, **options: object) -> Any:
            future = stub.future(request, **options)
            try:
                return future.result()
            finally:
                future.cancel()

        return call if isinstance(stub, grpc.UnaryUnaryMultiCallable) else stub

    return {request: with_future(stub) for request, stub in stubs.items()}
