"""Notices machines that count as one because they have the same hostname, as clones of a VM image often do."""

from collections import defaultdict
from collections.abc import Iterable

from ringhold.core.text.addresses import is_loopback, parse_address
from ringhold.core.text.listing import listed
from ringhold.ring.node import NodeDescriptor
from ringhold.ring.placement import ELIGIBLE_STATES
from ringhold.ring.topology import NodeRecord, Topology

SAME_HOSTNAME_ADVICE = "If they are different machines, give each its own hostname or --host, and restart its node"


def same_hostname_text(nodes: Iterable[NodeDescriptor | NodeRecord]) -> str:
    """Name a host whose nodes are at different IP addresses or DNS names; empty if there is none.

    That is no proof of two machines, because the containers of one machine have different addresses too.
    """
    addresses: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
    for node in nodes:
        address, _ = parse_address(node.http_address)
        if node.host and not is_loopback(address):
            addresses[node.zone, node.host].add(address)
    for (_, host), found in sorted(addresses.items()):
        if len(found) > 1:
            return f"the nodes at {listed(sorted(found))} count as one machine, because they have the hostname {host}"
    return ""


def with_hostname_hint(message: str, topology: Topology) -> str:
    """Add a possible cause to a message that there are too few hosts."""
    text = same_hostname_text(node for node in topology.nodes if node.state in ELIGIBLE_STATES)
    return f"{message}; {text}. {SAME_HOSTNAME_ADVICE}" if text else message
