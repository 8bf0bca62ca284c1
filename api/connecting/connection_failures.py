"""Explains why no node can be reached at an address, in the same words for the client and the command line.

The command line probes its endpoints before it starts (api/cli/endpoints.py). The client must outlast the restart of a
node, so it retries until its deadline, and then has only gRPC's description of the last failure.
"""

import re

from ...core.text.wording import worded
from ..errors import Reason, RingholdError, error_for

CANNOT_CONNECT = "can't connect to the cluster"

REFUSES_CONNECTIONS = "refuses connections"
IS_HTTP_PORT = "is an HTTP port, not a node's gRPC port"
HAS_UNKNOWN_HOST = "has a host name that can't be resolved"

PROBLEMS_BY_GRPC_TEXT = {
    "connection refused": REFUSES_CONNECTIONS,
    "trying to connect an http1.x server": IS_HTTP_PORT,
    "expected settings frame as the first frame, got frame type 80": IS_HTTP_PORT,  # 80 is the P of "HTTP/1.1"
    "errors resolving": HAS_UNKNOWN_HOST,
    "dns resolution failed": HAS_UNKNOWN_HOST,
}

PEER = re.compile(r"ipv[46]:\S+:[0-9]+")
"""The IP address and port in gRPC's description of a failure."""


def in_plain_words(error: RingholdError, address: str) -> RingholdError:
    """Replaces gRPC's description of a common failure to connect. That moves to the detail `cause`.

    >>> failed = error_for("NO_ENDPOINT", "failed to connect to all addresses; last error: Connection refused")
    >>> in_plain_words(failed, "db-1:50051").message
    "can't connect to the cluster: db-1:50051 refuses connections"
    """
    if (problem := problem_in(error)) is None:
        return error
    return error_for(error.reason, f"{CANNOT_CONNECT}: {address} {problem}", {**error.details, "cause": error.message})


def problem_in(error: RingholdError) -> str | None:
    if error.reason != Reason.NO_ENDPOINT:
        return None
    return next((problem for text, problem in PROBLEMS_BY_GRPC_TEXT.items() if text in error.message.lower()), None)


class HttpPorts:
    """Remembers which addresses have answered as HTTP ports.

    A name can have several IP addresses, and gRPC reports only the one that has failed last. If a node listens on
    127.0.0.1, then "localhost" with its HTTP port fails in turn as an HTTP port, and with a refusal from ::1.
    """

    def __init__(self) -> None:
        self._descriptions: dict[str, str] = {}

    def most_telling(self, error: RingholdError, address: str) -> RingholdError:
        """Returns the failure, but for a refusal the earlier answer of an HTTP port at another IP address."""
        problem, earlier = problem_in(error), self._descriptions.get(address)
        if problem == IS_HTTP_PORT:
            self._descriptions[address] = error.message
        elif problem == REFUSES_CONNECTIONS and earlier and PEER.findall(earlier) != PEER.findall(error.message):
            return error_for(error.reason, earlier, error.details)
        else:
            self._descriptions.pop(address, None)
        return error


def endpoint_advice() -> str:
    """What to do if no node has ever answered."""
    setting = worded(python="the client's endpoints", command="--endpoints or RINGHOLD_ENDPOINTS")
    return f"Set {setting} to the gRPC addresses of its nodes, or start a local cluster with `ringhold dev`"


def with_endpoint_advice(message: str) -> str:
    """Adds that advice to a message of `in_plain_words`. Any other message stays as it is."""
    is_plain = message.startswith(CANNOT_CONNECT) and message.endswith(tuple(PROBLEMS_BY_GRPC_TEXT.values()))
    return f"{message}. {endpoint_advice()}" if is_plain else message
