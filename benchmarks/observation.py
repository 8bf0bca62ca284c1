"""`python -m benchmarks.observation`: the instructions that a Get pays for the slow-request log, samples and traces.

It counts `Dispatcher.call` of a busy node and `_run` of a client, both without traces and with nothing below them. Then
it counts copies of them without the statements that observe, and prints the differences.
"""

import ast
import gc
import inspect
import sys
import tempfile
import textwrap
from collections.abc import Callable
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from .callgrind import counted_sections, mark

CALLS = 5_000
KEYS = 1_000
OBSERVING = ("_until_sample", "_observed_from_s", "_tracer", "reason = ")


class WithoutObservation(ast.NodeTransformer):
    def visit_If(self, node: ast.If) -> ast.AST | None:
        return None if any(name in ast.unparse(node.test) for name in OBSERVING) else self.generic_visit(node)

    def visit_Assign(self, node: ast.stmt) -> ast.AST | None:
        return None if any(name in ast.unparse(node) for name in OBSERVING) else node

    visit_AugAssign = visit_Assign  # noqa: N815


def without_observation(function: Any) -> Any:
    tree = WithoutObservation().visit(ast.parse(textwrap.dedent(inspect.getsource(function))))
    made: dict[str, Any] = {}
    exec(compile(tree, "copy", "exec"), function.__globals__, made)
    return made[function.__name__]


def counted_functions() -> list[Callable[[bytes], Any]]:
    """Each makes the coroutine of a request: the node's and the client's, with and without observation."""
    from ringhold.api.client._blocking.sender import Sender
    from ringhold.api.client._core.calls import Finish
    from ringhold.api.limits import Limits
    from ringhold.api.proto.ringhold.v1.kv_pb2 import GetResponse
    from ringhold.node.admin.activity import ActivityLog
    from ringhold.node.gateway.routing.journeys import Journeys
    from ringhold.node.server.access.caller import Caller
    from ringhold.node.server.dispatcher import Dispatcher
    from ringhold.node.server.methods import KV, METHODS
    from ringhold.node.server.metrics.observer import RequestObserver

    async def get(*_: object) -> GetResponse:
        return GetResponse()

    def nothing(*_: object, **__: object) -> Any:
        """Stands for what does not matter here."""

    part: Any = SimpleNamespace
    method, clock = METHODS[f"{KV}/Get"], part(now=float)  # all requests arrive at once
    dispatcher = Dispatcher(
        handlers={method: get},
        access=part(identify=nothing),
        check_ready=nothing,
        cluster_id=str,
        limits=Limits(),
        clock=clock,
        supervisor=part(),
    )
    node = part(
        settings=part(slow_request_s=0.1),
        administration=part(activity_log=ActivityLog(node_name="a", clock=clock, log=nothing)),
        gateway=part(router=part(journeys=Journeys(), clock=clock)),
        topology_store=part(node_name=str, current=part(partitions=64)),
        peer_service=None,
    )
    dispatcher.report_to(RequestObserver(node))
    caller = Caller((), lambda: "ipv4:10.0.0.1:5000", nothing, bool)
    client = part(_tracer=None, _is_suspended=False, connections=part(start=Finish))

    def serve(call: Any, request: bytes) -> None:
        next(call(dispatcher, method, request, caller, 1.0).__await__(), None)

    run = Sender.run
    return [
        *(partial(serve, call) for call in (Dispatcher.call, without_observation(Dispatcher.call))),
        *(partial(each, client) for each in (run, without_observation(run))),
    ]


def run_counted() -> None:
    gc.disable()
    requests = [b"\x0a\x08key-%04d" % (number % KEYS) for number in range(CALLS)]
    for function in counted_functions():
        for some in (requests[:KEYS], requests):  # the first ones warm up
            for request in some:
                function(request)
            mark()


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        sections, _ = counted_sections([sys.executable, "-m", __spec__.name, "--counted"], Path(folder), 8)
    node, plain_node, client, plain_client = (sum(each.values()) / CALLS for each in sections[1::2])
    print(f"node: {node - plain_node:,.0f} instructions more; client: {client - plain_client:,.0f}")


if __name__ == "__main__":
    run_counted() if "--counted" in sys.argv else main()
