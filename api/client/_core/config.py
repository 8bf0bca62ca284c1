"""The configuration of the client: timeouts, backoffs and limits."""

from dataclasses import dataclass, fields
from typing import Any

from ringhold.core.language.arguments import check_bool, check_int, check_seconds

from ...errors import InvalidRequest, Reason

MIB = 1024 * 1024

# An explicit timeout has another meaning than an equal default, so defaults are recognised by identity. A subclass of
# float would break serializers such as yaml.safe_dump, and the interpreter may share a literal with the application.
ATTEMPT_TIMEOUT_S = float("1")
BULK_ATTEMPT_TIMEOUT_S = float("3")


@dataclass(frozen=True, slots=True)
class ClientConfig:
    """Timeouts and limits of a client. The defaults suit a cluster in one data centre."""

    attempt_timeout_s: float = ATTEMPT_TIMEOUT_S
    """The timeout for the first attempt at a Get, Set or Delete. It doubles after each attempt that times out.

    By default, it only limits how long the node may be silent: the client waits for a working node until the call's
    deadline. If you set this or `bulk_attempt_timeout_s`, both limit the whole attempt. A higher value lets a hung node
    delay calls for longer. The retry of a large request gets another second for every 256 KiB.
    """

    bulk_attempt_timeout_s: float = BULK_ATTEMPT_TIMEOUT_S
    """Like `attempt_timeout_s`, for a batch, a page of a query, or a request that involves all nodes."""

    backoff_s_min: float = 0.02
    """The initial pause between attempts. A lower value puts more load on an overloaded cluster.

    The pause doubles with each round of attempts, and is multiplied by a random factor between 0.5 and 1.
    """

    backoff_s_max: float = 0.5
    """The longest pause between attempts. With a higher value, calls take longer to notice a recovery."""

    refresh_interval_s_min: float = 1.0
    """The minimum time between topology requests. A lower value finds new leaders sooner, but adds load."""

    topology_age_s_max: float = 30.0
    """How long the topology is cached. With a higher value, calls take an extra hop for longer after a leader moves."""

    anchor_age_s_max: float = 60.0
    """How long a known log time is used as an anchor.

    Nodes reject anchors older than five minutes, and a write needs part of that time for its retries.
    """

    endpoint_backoff_s_min: float = 0.5
    """The pause after a failure before the client probes an endpoint. It doubles with each consecutive failure."""

    endpoint_backoff_s_max: float = 30.0
    """The longest pause before the client probes a failed endpoint. Calls avoid it until it has answered.

    A higher value delays the use of a recovered node. A lower value wastes more probes on dead nodes.
    """

    no_quorum_backoff_s: float = 5.0
    """How long an endpoint is avoided after it fails to reach a quorum, unless it completes a read or write sooner.

    A higher value delays the use of a reconnected node. A lower value makes more calls wait for an isolated node.
    """

    keepalive_s: float = 10.0
    """A connection with open calls is pinged after this long without incoming data. Nodes require at least 2 s."""

    keepalive_timeout_s: float = 5.0
    """A connection is closed if nothing arrives for this long after a ping."""

    watch_silence_s_max: float = 4.0
    """How long the watch stream may be silent before the client tries another node. Nodes send a message every second.

    A higher value lets a hung node delay changes for longer. A lower value abandons nodes that are merely busy.
    """

    use_proxy: bool = False
    """Whether to use the proxy in the environment variables `http_proxy`, `https_proxy` and `no_proxy`."""

    message_bytes_max: int = 8 * MIB
    """The largest message to send or receive. Nodes accept 4 MiB."""

    metadata_bytes_max: int = 64 * 1024
    """The maximum size of the response headers, which carry error details."""

    coalesce: bool = True
    """Whether an AsyncClient combines concurrent get, set and delete operations into one call per node.

    Separate gRPC calls cost several times as much CPU, but a slow operation cannot delay the others. This setting also
    lets both clients combine concurrent equality lookups on an index into one request.
    """

    coalesced_operations_max: int = 256
    """The maximum number of operations in a coalesced call. Nodes accept 1,000.

    A higher value uses less CPU per operation, but more operations wait for the slowest one.
    """

    coalesced_bytes_max: int = 1 * MIB
    """The maximum total size of the requests in a coalesced call. Nodes accept 3 MiB."""

    coalesced_operation_bytes_max: int = 64 * 1024
    """Requests above this size are sent alone, because they would delay the others by more than coalescing saves."""

    coalescing_threshold: int = 8
    """The number of operations in flight to a node at which coalescing starts.

    A higher value gives smaller calls and uses more CPU. A lower value makes operations wait even under light load.
    """

    coalesced_wait_s_max: float = 0.1
    """The longest time that an operation waits to be coalesced, which bounds the delay caused by a hung call.

    A lower value gives smaller calls and uses more CPU when the cluster is slow.
    """

    connect_timeout_s: float = 5.0
    """The time allowed for opening a connection, which takes three round trips with TLS.

    With a higher value, the client takes longer to notice the return of a machine that was dropping all packets. A
    lower value makes distant nodes unreachable.
    """

    direct: bool = True
    """Whether to use direct connections to the nodes' HTTP ports where possible. They need far less CPU than gRPC.

    `use_proxy` and the environment variable `RINGHOLD_DIRECT=false` also disable them.
    """

    ask_leaders: bool = True
    """Whether the client may fetch partial results of a page or a count from all leaders and merge them itself.

    If false, a node always does this, which saves CPU and connections in the client but costs CPU in the cluster.
    """

    diagnostics: bool | None = None
    """Whether to sample stored records after an empty or odd result, and warn of mistakes such as a misspelled field.

    This costs extra requests. By default, it is on only in `Client.local` and the command line.
    """

    def __post_init__(self) -> None:
        """Raises TypeError for a value of the wrong type and InvalidRequest for a negative one."""
        for each in fields(self):
            value = getattr(self, each.name)
            if value is None and each.default is None:
                continue
            if each.type in (bool, bool | None):
                value = check_bool(each.name, value)
            elif each.type is int:
                value = check_int(each.name, value)
            else:
                value = check_seconds(each.name, value)
            object.__setattr__(self, each.name, value)
            if value < 0:
                raise InvalidRequest(Reason.ARGUMENT_INVALID, f"{each.name} is {value}, it must not be negative")

    def __reduce__(self) -> tuple[Any, ...]:
        """Omits the defaults, because pickle does not preserve the identity of floats."""
        changed = [each.name for each in fields(self) if getattr(self, each.name) is not each.default]
        return restore_config, (type(self), {name: getattr(self, name) for name in changed})


def restore_config(kind: type[ClientConfig], changed: dict[str, object]) -> ClientConfig:
    """Pickles refer to this function by name. It skips `__init__`, whose parameters a subclass may change."""
    config = object.__new__(kind)
    for each in fields(kind):
        object.__setattr__(config, each.name, changed.get(each.name, each.default))
    return config


def has_fixed_attempts(config: ClientConfig) -> bool:
    """Whether the application has set an attempt timeout."""
    return not (
        config.attempt_timeout_s is ATTEMPT_TIMEOUT_S and config.bulk_attempt_timeout_s is BULK_ATTEMPT_TIMEOUT_S
    )
