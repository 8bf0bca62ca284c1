"""Describes this node for the status of the cluster. Each node collects the descriptions of all others (status.py)."""

from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from typing import NamedTuple

from ringhold import __version__
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import DescribeReply, LedGroup, ScrubState, UnreachablePeer
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import CatalogEntry
from ringhold.ring.topology import SYSTEM_GROUP, partition_of_group

from ...cluster.peers.transport import Transport
from ...cluster.replication.groups import Groups
from ...cluster.replication.replication import Replication
from ...cluster.scrub.scrubber import Scrubber
from ...context import NodeSettings
from ...state.own_records.topology_store import TopologyStore
from ...state.statemachine.modes import READ_ONLY_MODES
from ...state.statemachine.records import RecordStateMachine
from ...state.storage.checksums import Damaged
from ...state.storage.engine import Reader
from ..backups.last_backup import journal_bytes, last_backup, last_restore_points
from ..backups.unfinished import find_unfinished_restores
from .change_history import led_history
from .status import find_unhealthy_replicas
from .waiting_transactions import count_transactions

USER_NAMED_FROM_RATIO = 0.25
"""Finding the user who holds most of a table of outcomes needs a scan, which is not worth it for an emptier one."""


class FullestTable(NamedTuple):
    """The fullest table of request outcomes (`dedupe`): its used fraction, its partition, and its largest user."""

    ratio: float = 0.0
    partition: int = 0
    user: str = ""


@dataclass(frozen=True, slots=True)
class ConnectionSecurity:
    """How the connections of the node are protected.

    The first four fields are those of `NodeStatus` in cluster.proto. `is_insecure` is true if other machines can
    connect without TLS. `is_open_without_users` is true if they need neither a token nor a certificate while there is
    no user.
    """

    certificate_expires_in_s: float | None = None
    authority_expires_in_s: float | None = None
    certificate_lacks_host: bool = False
    certificate_error: str = ""
    is_insecure: bool = False
    is_open_without_users: bool = False


def describe_node(
    *,
    settings: NodeSettings,
    replication: Replication,
    topology_store: TopologyStore,
    scrubber: Scrubber,
    transport: Transport,
    uptime_s: float,
    security: ConnectionSecurity,
) -> DescribeReply:
    """The groups, load and health of this node. `keys` and `bytes` count the partitions that it leads."""
    groups = replication.groups
    led = groups.led_groups
    states = [groups.state_machine(group).state for group in led if group != SYSTEM_GROUP]
    topology, fullest = topology_store.current, find_fullest_table(groups, led)
    backup_index, backup = last_backup(groups)
    failed = find_failed_indexes(groups, led, replication.replica_set.engine)
    return DescribeReply(
        led_groups=[
            LedGroup(
                group=group,
                term=groups.term(group),
                log_time_ms=groups.log_time_ms(group),
                bytes=groups.state_machine(group).state.bytes,
                commit_index=replication.replica_set.replicas[group].commit_index,
            )
            for group in led
        ],
        replicas=len(groups.group_ids),
        keys=sum(state.keys for state in states),
        bytes=sum(state.bytes for state in states),
        engine=settings.engine,
        version=__version__,
        feature_level_max=settings.feature_level_max,
        uptime_s=uptime_s,
        topology_epoch=topology.epoch if topology else 0,
        leadership_blockers=replication.transfers.leadership_blockers,
        usual_sync_s=replication.disk_health.usual_sync_s,
        peers_sync_s=replication.disk_health.peers_sync_s,
        unhealthy_replicas=find_unhealthy_replicas(
            replication.replica_set.records, topology, settings.node.id, topology_store.rebuilt_engine
        ),
        scrub=ScrubState(
            age_s=scrubber.last_pass_age_s,
            bytes=scrubber.bytes_read,
            damage_found=scrubber.damage_found,
            is_running=scrubber.is_request_running,
            indexes_with_duplicates=scrubber.claims.indexes_with_duplicates,
            differences=[each.public_report(topology_store) for each in scrubber.comparison.differences],
        ),
        unreachable_peers=[
            UnreachablePeer(node_id=node_id, address=peer.address, error=peer.error)
            for node_id, peer in transport.unreachable().items()
        ],
        certificate_expires_in_s=security.certificate_expires_in_s,
        authority_expires_in_s=security.authority_expires_in_s,
        certificate_lacks_host=security.certificate_lacks_host,
        certificate_error=security.certificate_error,
        insecure=security.is_insecure,
        outcomes=sum(state.dedupe_records for state in states),
        outcome_bytes=sum(state.dedupe_bytes for state in states),
        fullest_outcomes_ratio=fullest.ratio,
        fullest_outcomes_partition=fullest.partition,
        fullest_outcomes_user=fullest.user,
        last_backup=backup.SerializeToString(),
        last_backup_index=backup_index,
        continuous_backup=last_restore_points(groups).SerializeToString(),
        history=led_history(groups, replication.replica_set.engine).SerializeToString(),
        journal_bytes=journal_bytes(states),
        read_only_partitions=sum(state.mode.kind in READ_ONLY_MODES for state in states),
        failed_indexes=sorted({each.name for each in failed if not each.is_successor}),
        failed_rebuilds=sorted({each.name for each in failed if each.is_successor}),
        unfinished_restores=find_unfinished_restores(led, replication.replica_set.engine),
        abandoned_instants=replication.backup_sweeps.abandoned(set(led)),
        transactions=count_transactions(replication, led, settings.timeout_factor),
    )


def find_failed_indexes(groups: Groups, led: Sequence[int], engine: Reader) -> list[CatalogEntry]:
    failed: list[CatalogEntry] = []
    for machine in map(groups.state_machine, led):
        if isinstance(machine, RecordStateMachine):
            with suppress(Damaged):  # the scrub reports a damaged catalog, and so does the next write
                failed += machine.indexes.failed_entries(engine)
    return failed


def find_fullest_table(groups: Groups, led: Sequence[int]) -> FullestTable:
    """The table of outcomes that is nearest to its limits."""
    machines = {group: groups.state_machine(group) for group in led}
    tables = {group: each.dedupe for group, each in machines.items() if isinstance(each, RecordStateMachine)}
    if not tables:
        return FullestTable()
    group, table = max(tables.items(), key=lambda each: each[1].used_ratio)
    if table.used_ratio < USER_NAMED_FROM_RATIO:
        return FullestTable(table.used_ratio, partition_of_group(group))
    with closing(groups.view()) as view:
        return FullestTable(table.used_ratio, partition_of_group(group), table.largest_user(view))
