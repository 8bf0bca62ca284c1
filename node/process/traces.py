"""Turns on the traces of a node if its environment asks for them. Otherwise OpenTelemetry is not even imported."""

from ...api._internal.host.system import asks_for_traces
from ..logs import get_logger
from ..node import RunningNode
from ..server.metrics.observer import RequestObserver


def observer_of(node: RunningNode, *, with_keys: bool) -> RequestObserver:
    """A node starts without traces if they can't be made: a platform may set the variables for all its programs."""
    if not asks_for_traces():
        return RequestObserver(node)
    try:
        from ...api._internal.tracing import provider_from_environment
        from ..server.metrics.tracing import TracingObserver

        tracer = provider_from_environment("ringhold", node.settings.node.name).get_tracer("ringhold")
    except (ImportError, ValueError) as error:
        advice = ": run pip install 'ringhold[otel]'" if isinstance(error, ImportError) else ""
        get_logger("node").warning("traces_unavailable", reason=f"{error}{advice}")
        return RequestObserver(node)
    return TracingObserver(node=node, tracer=tracer, with_keys=with_keys)
