"""What the console gets from its node."""

import shlex
from collections.abc import Callable
from dataclasses import dataclass

from ringhold.api.limits import Limits
from ringhold.core.text.addresses import is_wildcard, join_address, parse_address
from ringhold.gossip.cluster_secrets import ClusterSecrets

from ...config import NodeConfig
from ..dispatcher import Dispatcher
from ..rest.browsers import BrowserPolicy


@dataclass(frozen=True, slots=True, kw_only=True)
class ConsoleContext:
    """The console's dependencies. It reaches the cluster only through `dispatcher`."""

    dispatcher: Dispatcher
    limits: Limits
    browsers: BrowserPolicy
    secrets: ClusterSecrets
    cluster_id: Callable[[], str]
    cluster_name: str
    node_name: str
    first_user_command: str
    """The command that creates the first user, when it is run on this node's machine."""
    needs_certificate: bool
    """Whether each browser must show a client certificate."""
    is_node_open: Callable[[], bool]
    """Whether this node serves other machines without a token or a certificate."""


def first_user_command(config: NodeConfig) -> str:
    """It has the address on which the node listens: through an advertised one, the node may not see who connects."""
    host, port = parse_address(config.grpc)
    if is_wildcard(host):
        host = "::1" if ":" in host else "127.0.0.1"
    words = ["ringhold", "user", "create", "root", "--role", "admin", "--endpoints", join_address(host, port)]
    if config.tls_ca_file:
        words += ["--tls-ca-file", str(config.tls_ca_file.absolute())]
    if config.tls_client_auth:
        words += ["--tls-cert-file", "USER.crt", "--tls-key-file", "USER.key"]
    return shlex.join(words)
