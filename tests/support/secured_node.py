"""A node with TLS and a user who has only some rights, as a framework's URL names them."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from ringhold import Client, Grant, Right, Role

from .node_certificates import certificates
from .nodes import node_processes, running_nodes


class Urls(NamedTuple):
    with_token: str
    without_token: str


@contextmanager
def secured_node(folder: Path, **prefixes: str) -> Iterator[Urls]:
    """`prefixes` are the grants of the user, by the name of each right."""
    (node,) = node_processes(folder, 1, ["--partitions", "4"])
    node.certificates = certificates(folder / "certs", node.name)
    location = f"{node.grpc}?tls_ca_file={node.certificates / 'ca.crt'}"
    grants = tuple(Grant(Right[right.upper()], prefix.encode()) for right, prefix in prefixes.items())
    with running_nodes([node]):
        with Client(f"ringhold://{location}") as first:
            root_token = first.admin.create_user("root", roles=["admin"])
        with Client(f"ringhold://{location}", token=root_token) as root:
            root.admin.change_access(Role("application", grants))
            token = root.admin.create_user("application", roles=["application"])
        yield Urls(f"ringhold://:{token}@{location}", f"ringhold://{location}")
