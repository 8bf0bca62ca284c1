"""Validation of cluster changes that does not depend on the state of the cluster.

The client validates a ChangeRequest before it sends it, and each node validates it again. See docs/reference/python.md.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence

from ...api.errors import InvalidRequest, Reason
from ...api.proto.ringhold.v1.cluster_pb2 import ChangeRequest, ClusterOperation, Maintenance
from ...ring.node import NAME_CHARACTERS_MAX
from ...ring.topology import HEAL_AFTER_S_MAX, HISTORY_BYTES_RANGE, HISTORY_S_RANGE, NODES_MAX, REPLICATION_FACTOR_MAX

OPERATIONS_MAX = 1_000
"""Operations in one ChangeRequest. Each one computes the placement of all partitions."""

NODE_OPERATIONS = frozenset({"decommission", "recommission", "remove", "cordon", "uncordon"})
"""The kinds of operations whose value is the name of a node."""

HEALING_OPERATIONS = frozenset({"heal_after_s", "maintenance"})
HISTORY_OPERATIONS = frozenset({"history_s", "history_bytes"})
HOST_CHARACTERS_MAX = 255

EXCLUSIVE_OPERATIONS = (
    frozenset({"decommission", "recommission", "remove"}),
    frozenset({"remove", "cordon", "uncordon"}),
)
"""Sets of kinds of which one request may apply at most one to the same node."""


def check_change(request: ChangeRequest) -> None:
    """Raises InvalidRequest if an operation is invalid, or if two operations contradict each other."""
    if not request.operations:
        raise change_invalid("the change has no operations")
    check_operation_count(len(request.operations))
    for operation in request.operations:
        _check_operation(operation, request.dry_run)
        if operation.raise_feature_level and len(request.operations) > 1:
            raise change_invalid("a change that raises the feature level has no other operations")
    _check_compatible(request.operations)
    _check_compatible_settings(request.operations)
    _check_compatible_maintenance(request.operations)


def check_operation_count(count: int) -> None:
    """Raises InvalidRequest if a change of the cluster, or of access rules, has too many operations."""
    if count > OPERATIONS_MAX:
        raise change_invalid(f"a change has at most {OPERATIONS_MAX} operations, not {count}")


def check_node_name(name: str) -> None:
    if not name:
        raise change_invalid("the name of a node is missing")
    if len(name) > NAME_CHARACTERS_MAX or not name.isprintable():
        raise change_invalid(f"{name[:NAME_CHARACTERS_MAX]!a} is not a valid node name")


def check_replication_factor(number: int) -> None:
    if not 1 <= number <= REPLICATION_FACTOR_MAX:
        raise change_invalid(f"the replication factor must be from 1 to {REPLICATION_FACTOR_MAX}, not {number}")


def check_added_nodes(number: int) -> None:
    if not 1 <= number <= NODES_MAX:
        raise change_invalid(f"from 1 to {NODES_MAX} nodes can be added, not {number}")


def check_heal_after(seconds: float) -> None:
    if not (1 <= seconds <= HEAL_AFTER_S_MAX and seconds == int(seconds)):
        raise change_invalid(f"heal_after_s must be whole seconds from 1 to {HEAL_AFTER_S_MAX}, not {seconds}")


def check_history_s(seconds: float) -> None:
    lowest, highest = HISTORY_S_RANGE
    if not (lowest <= seconds <= highest and seconds == int(seconds)):
        raise change_invalid(f"history_s must be whole seconds from {lowest} to {highest} (30 days), not {seconds}")


def check_history_bytes(size: int) -> None:
    lowest, highest = HISTORY_BYTES_RANGE
    if not lowest <= size <= highest:
        raise change_invalid(f"history_bytes must be from {lowest} (1 MiB) to {highest} (1 TiB), not {size}")


def check_host(host: str) -> None:
    if not 0 < len(host) <= HOST_CHARACTERS_MAX or not host.isprintable():
        raise change_invalid(f"{host[:HOST_CHARACTERS_MAX]!a} is not a valid host")


def change_invalid(message: str) -> InvalidRequest:
    """The error of a change that is invalid in every cluster."""
    return InvalidRequest(Reason.CHANGE_INVALID, message)


SETTING_CHECKS: Mapping[str, Callable[[int], None]] = {
    "replication_factor": check_replication_factor,
    "history_s": check_history_s,
    "history_bytes": check_history_bytes,
}


def _check_operation(operation: ClusterOperation, dry_run: bool) -> None:
    match operation.WhichOneof("kind"):
        case None:
            raise change_invalid("an operation is empty, or of a kind that this version does not know")
        case "add_nodes":
            check_added_nodes(operation.add_nodes)
            if not dry_run:
                raise change_invalid("nodes can be added only in a dry run: a real node joins when it is started")
        case "raise_feature_level":
            if not operation.raise_feature_level:
                raise change_invalid("raise_feature_level must be true: the level can't be lowered")
        case "heal_after_s":
            if operation.heal_after_s:
                check_heal_after(operation.heal_after_s)
        case kind if kind in SETTING_CHECKS:
            SETTING_CHECKS[kind](getattr(operation, kind))
        case "maintenance":
            _check_maintenance(operation.maintenance)
        case kind:
            check_node_name(getattr(operation, kind))


def _check_maintenance(maintenance: Maintenance) -> None:
    if maintenance.HasField("host"):
        check_host(maintenance.host)
    else:
        check_node_name(maintenance.node)


def _check_compatible_settings(operations: Sequence[ClusterOperation]) -> None:
    for name in ("heal_after_s", "history_s", "history_bytes"):
        values = {getattr(each, name) for each in operations if each.WhichOneof("kind") == name}
        if len(values) > 1:
            raise change_invalid(f"conflicting values of {name}: {' and '.join(map(str, sorted(values)))}")


def _check_compatible_maintenance(operations: Sequence[ClusterOperation]) -> None:
    marks = {(mark.node, mark.host, mark.on) for mark in (each.maintenance for each in operations)}
    for node, host, is_on in sorted(marks):
        if is_on and (node, host, False) in marks:
            raise change_invalid(f"conflicting operations for {node or host}: maintenance on and off")


def _check_compatible(operations: Iterable[ClusterOperation]) -> None:
    kinds_by_node: dict[str, set[str]] = {}
    replication_factors: set[int] = set()
    additions = 0
    for operation in operations:
        kind = str(operation.WhichOneof("kind"))
        if kind in NODE_OPERATIONS:
            kinds_by_node.setdefault(getattr(operation, kind), set()).add(kind)
        elif kind == "add_nodes":
            additions += 1
        elif kind == "replication_factor":
            replication_factors.add(operation.replication_factor)
    for name, kinds in kinds_by_node.items():
        for exclusive in EXCLUSIVE_OPERATIONS:
            if len(kinds & exclusive) > 1:
                raise change_invalid(f"conflicting operations for {name}: {' and '.join(sorted(kinds & exclusive))}")
    if len(replication_factors) > 1:
        given = " and ".join(map(str, sorted(replication_factors)))
        raise change_invalid(f"conflicting replication factors: {given}")
    if additions > 1:
        raise change_invalid("a change has at most one operation that adds nodes")
