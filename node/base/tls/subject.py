"""What a certificate says about its owner: the node or the user of a cluster for which it was issued.

Each certificate has the URI `ringhold://CLUSTER/node/NAME` or `ringhold://CLUSTER/user/NAME` among its alternative
names. gRPC and OpenSSL check the name of a server only against DNS names and IP addresses. So the certificate of a node
also has two DNS names that no DNS server knows: one for the node, and one that all nodes of the cluster share.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Literal, Self, TypeAlias

Kind: TypeAlias = Literal["node", "user"]

NAME_PATTERN = r"[A-Za-z0-9](?:[A-Za-z0-9._-]*[A-Za-z0-9])?"
SUBJECT_URI = re.compile(rf"ringhold://({NAME_PATTERN})/(node|user)/({NAME_PATTERN})")
AUTHORITY_URI = re.compile(rf"ringhold://({NAME_PATTERN})")

DOMAIN = "ringhold.internal"
"""ICANN has reserved `internal` for private use."""


@dataclass(frozen=True, slots=True)
class Subject:
    """The owner of a certificate."""

    cluster: str
    kind: Kind
    name: str

    @property
    def uri(self) -> str:
        """
        >>> Subject("ringhold", "user", "alice").uri
        'ringhold://ringhold/user/alice'
        """
        return f"{authority_uri(self.cluster)}/{self.kind}/{self.name}"

    @classmethod
    def find(cls, uris: Iterable[str]) -> Self | None:
        """The owner that one of the alternative names of a certificate names. None if none does."""
        for uri in uris:
            match SUBJECT_URI.fullmatch(uri):
                case re.Match() as found:
                    cluster, kind, name = found.groups()
                    return cls(cluster, "node" if kind == "node" else "user", name)
        return None


def authority_uri(cluster: str) -> str:
    """The URI in the certificate of a cluster's certificate authority."""
    return f"ringhold://{cluster}"


def cluster_server_name(cluster: str) -> str:
    """The DNS name in the certificates of all nodes of a cluster.

    >>> cluster_server_name("shop")
    'shop.ringhold.internal'
    """
    return f"{cluster}.{DOMAIN}"


def node_server_name(cluster: str, node: str) -> str:
    """The DNS name in the certificate of one node.

    >>> node_server_name("shop", "node-1")
    'node-1.shop.ringhold.internal'
    """
    return f"{node}.{cluster_server_name(cluster)}"
