"""What the console gets from its node."""

from collections.abc import Callable
from dataclasses import dataclass

from ....api.limits import Limits
from ....gossip.cluster_secrets import ClusterSecrets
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
    needs_certificate: bool
    """Whether each browser must show a client certificate."""
    is_node_open: Callable[[], bool]
    """Whether this node serves other machines without a token or a certificate."""
