"""Completes the verdict of `health` while nodes run releases up to 0.4.0, whose status ignores lag.

Those releases do report on their HTTP port whether they have caught up since they started, so the command asks there.
"""

import re
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPSConnection

from .._internal.wire.addresses import parse_address
from ..client import ClusterStatus, HealthProblem, NodeStatus, Tls
from ..client._transport.tls import make_context
from .errors import print_note

PROBE_S_MAX = 3.0
PARALLEL_PROBES_MAX = 32
ANSWER_BYTES_MAX = 300

LEVEL_WITHOUT_LAG_MAX = 4
"""The highest feature level of the releases that do not report lag."""

REPLICAS_BEHIND = re.compile(r"(\d+) replicas? ha(?:s|ve) not caught up")
OTHER_PROCESS = re.compile(r"\S+~\d+: ")


def with_probed_lag(status: ClusterStatus, tls: Tls | None, *, is_gate: bool = False) -> ClusterStatus:
    """The status, which becomes DEGRADED if a node whose lag it omits has not caught up.

    `is_gate` means that the caller may stop another node next, so a node on 0.4.0 must prove that it has caught up.
    """
    nodes = [each for each in status.nodes if each.reachable and each.entries_behind is None and not each.node.vacated]
    if status.health != "HEALTHY" or not nodes:
        return status
    context = make_context(tls) if tls else None
    with ThreadPoolExecutor(PARALLEL_PROBES_MAX) as pool:
        answers = [pool.submit(reason_not_caught_up, each.node.http_address, context) for each in nodes]
    behind, silent = [], []
    for each, answer in zip(nodes, answers, strict=True):
        try:
            reason = answer.result()
        except (OSError, HTTPException):
            silent.append(each)
            continue
        if reason and not is_excused(reason, each.node.name, status):
            behind.append(f"{each.node.name} ({reason})")
    if behind:
        return degraded(status, "CATCHING_UP", f"still catching up: {', '.join(behind)}")
    if any(each.feature_level_max > LEVEL_WITHOUT_LAG_MAX for each in silent):
        return degraded(status, "LAG_UNKNOWN", f"{silence_text(silent)}; set --endpoints to an upgraded node")
    if is_gate and any(each.feature_level_max == LEVEL_WITHOUT_LAG_MAX for each in silent):
        advice = (
            "0.4.0 reports lag only over HTTP, so run this command on a host that reaches every node's HTTP port, "
            "or check /health/caught-up on each node and then run it without --wait"
        )
        return degraded(status, "LAG_UNKNOWN", f"{silence_text(silent)}; {advice}")
    if silent:
        # Monitoring must still work where only gRPC is forwarded. Before 0.4.0, a node far behind shows as REBUILDING.
        print_note(f"warning: {silence_text(silent)}")
    return status


def reason_not_caught_up(address: str, context: ssl.SSLContext | None) -> str:
    """Ask a node why it has not caught up. Empty if it has, or runs 0.1.0. Raises OSError and HTTPException."""
    host, port = parse_address(address)
    if context is None:
        connection = HTTPConnection(host, port, timeout=PROBE_S_MAX)
    else:
        connection = HTTPSConnection(host, port, timeout=PROBE_S_MAX, context=context)
    with closing(connection):
        connection.request("GET", "/health/caught-up")
        with connection.getresponse() as response:
            text = response.read(ANSWER_BYTES_MAX).decode(errors="replace")
    if response.status in (HTTPStatus.OK, HTTPStatus.NOT_FOUND):
        return ""
    reason = text.partition("not caught up: ")[2].strip()
    if not reason or not reason.isprintable():
        raise HTTPException(f"unexpected response with status {response.status}")
    return reason


def is_excused(reason: str, name: str, status: ClusterStatus) -> bool:
    """Whether a lag is harmless: its replicas are still moving there, or belong to a process that is asked itself."""
    if found := REPLICAS_BEHIND.fullmatch(reason):
        return int(found[1]) <= sum(name in move.adding and move.step != "REMOVING" for move in status.moves)
    return OTHER_PROCESS.match(reason) is not None


def silence_text(nodes: list[NodeStatus]) -> str:
    places = ", ".join(f"{each.node.name} at {each.node.http_address}" for each in nodes)
    return f"can't tell whether all nodes have caught up: no HTTP response from {places}"


def degraded(status: ClusterStatus, reason: str, message: str) -> ClusterStatus:
    return replace(status, health="DEGRADED", problems=(HealthProblem(reason, message), *status.problems))
