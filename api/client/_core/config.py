"""The configuration of the client: timeouts, backoffs and limits."""

from dataclasses import dataclass, fields

from ..._internal.arguments import check_bool, check_int, check_seconds
from ...errors import InvalidRequest, Reason

MIB = 1024 * 1024


@dataclass(frozen=True, slots=True)
class ClientConfig:
    """Timeouts and limits of a client. The defaults suit a cluster in one data centre."""

    attempt_timeout_s: float = 1.0
    """The timeout of the first attempt at a Get, Set or Delete. It doubles after each attempt that ran out of time.
    Raising it: a hanging node delays a call for longer. Lowering it: slow answers are discarded."""

    bulk_attempt_timeout_s: float = 3.0
    """The same for a batch, a page of a query, or a request that involves all nodes."""

    backoff_s_min: float = 0.02
    """The first pause between attempts. It doubles with each round of attempts and is multiplied by a random factor
    between 0.5 and 1. Lowering it: more load on an overloaded cluster."""

    backoff_s_max: float = 0.5
    """The longest pause between attempts. Raising it: calls notice later that the cluster has recovered."""

    refresh_interval_s_min: float = 1.0
    """The minimum time between two topology requests. Lowering it: new leaders are found faster, with more load."""

    topology_age_s_max: float = 30.0
    """The age at which the topology is requested again. Raising it: after a leader has moved, calls take an extra hop
    for longer."""

    anchor_age_s_max: float = 60.0
    """The age at which a known log time is no longer used as an anchor. Nodes refuse anchors older than five minutes,
    and the retries of a mutation need some of that time."""

    endpoint_backoff_s_min: float = 0.5
    """How long an endpoint is avoided after a failure. Doubles with each failure in a row."""

    endpoint_backoff_s_max: float = 30.0
    """The longest time for which an endpoint is avoided. Raising it: a recovered node is used later. Lowering it: more
    attempts at dead nodes."""

    no_quorum_backoff_s: float = 5.0
    """How long an endpoint is avoided after it could not reach a quorum. It ends with the first read or write that the
    endpoint completes. Raising it: a node that has its connections back is used later. Lowering it: more calls wait for
    a node without connections to the others."""

    keepalive_s: float = 10.0
    """A connection with open calls is tested if nothing was received for this long. Nodes refuse less than 2 s."""

    keepalive_timeout_s: float = 5.0
    """A tested connection is closed if nothing is received for this long."""

    watch_silence_s_max: float = 4.0
    """How long the stream of the watches may have no message before another node is tried. Nodes send one in every
    second. Raising it: a node that hangs delays changes for longer. Lowering it: a busy node is left."""

    use_proxy: bool = False
    """Whether to use the proxy in the environment variables `http_proxy`, `https_proxy` and `no_proxy`."""

    message_bytes_max: int = 8 * MIB
    """The largest message to send or receive. Nodes accept 4 MiB."""

    metadata_bytes_max: int = 64 * 1024
    """The largest size of the headers of a response. They carry the details of errors."""

    coalesce: bool = True
    """Whether concurrent get, set and delete operations of an AsyncClient share calls to a node. If false, each is a
    call of its own: over gRPC it costs several times the CPU, but no slow operation in the same call delays it.
    It also lets both clients join concurrent equalities on an index into one request."""

    coalesced_operations_max: int = 256
    """Operations in one shared call. Nodes accept 1,000. Raising it: less CPU per operation, but all of them wait for
    the slowest one."""

    coalesced_bytes_max: int = 1 * MIB
    """Bytes of all requests in one shared call. Nodes accept 3 MiB."""

    coalesced_operation_bytes_max: int = 64 * 1024
    """Larger requests are sent alone: they would delay the others by more than sharing saves."""

    coalescing_threshold: int = 8
    """The number of operations in flight to a node from which on further ones wait to share a call. Raising it: smaller
    calls and more CPU. Lowering it: operations wait for each other even if there are few of them."""

    coalesced_wait_s_max: float = 0.1
    """The longest time that an operation waits to share a call. It bounds the delay that a hanging call causes.
    Lowering it: smaller calls and more CPU when the cluster is slow."""

    connect_timeout_s: float = 5.0
    """How long a new connection may take, which is three round trips with TLS. Raising it: a machine that dropped all
    packets is noticed later when it returns. Lowering it: distant nodes can't be reached."""

    direct: bool = True
    """Whether calls use direct connections to the HTTP ports of the nodes where they work, which need far less CPU than
    gRPC. `use_proxy` and the environment variable RINGHOLD_DIRECT=false also turn them off."""

    ask_leaders: bool = True
    """Whether the client may ask all leaders for their shares of a page or a count, and merge them. If false, it always
    asks one node to do that: the client needs less CPU and fewer connections, and the cluster more CPU."""

    def __post_init__(self) -> None:
        """Raises TypeError for a value of the wrong type and InvalidRequest for a negative one."""
        for each in fields(self):
            value = getattr(self, each.name)
            if each.type is bool:
                check_bool(each.name, value)
            elif each.type is int:
                check_int(each.name, value)
            else:
                value = check_seconds(each.name, value)
                object.__setattr__(self, each.name, value)
            if value < 0:
                raise InvalidRequest(Reason.ARGUMENT_INVALID, f"{each.name} is {value}, it must not be negative")
