"""Finds what leaves a healthy cluster one step from an outage or a loss of data.

Every finding is a note, which leaves the exit code alone: the cluster serves, and its operator may accept the risk.
"""

import shlex
from collections import Counter
from collections.abc import Hashable, Iterator, Mapping, Sequence

from ringhold.api.client import ClusterStatus, ClusterTopology, Node, NodeStatus
from ringhold.api.views.cluster import uptime_text
from ringhold.core.text.addresses import parse_address
from ringhold.core.text.listing import listed
from ringhold.ring.node import first_process_name

from .findings import DAY_S, Finding

BACKUP_AGE_S_MAX = 2 * DAY_S
"""As in the alert RingholdBackupOverdue."""

RESTORE_POINT_AGE_S_MAX = 300
"""As in the alerts RingholdContinuousBackupLagging and RingholdStandbyLagging."""

TOLERANT_REPLICAS_MIN = 3
"""The fewest replicas of which a majority survives the loss of one."""

NEW_CLUSTER_ADVICE = "After a restore or a recovery, run `ringhold backup create DESTINATION --new-cluster` once."


def check_backups(status: ClusterStatus, now: float) -> Iterator[Finding]:
    """Report the last backup and restore points. `now` is the Unix time."""
    if has_problem(status, "NO_SYSTEM_LEADER"):
        return  # the system group stores them, so they would seem to be missing
    points = status.continuous_backup
    if points is not None and points.is_standby:  # it is its source that needs backups
        if points.standby_point_ms:
            yield judge_standby(now - points.standby_point_ms / 1000)
        return
    if status.last_backup is not None:
        yield judge_backup(now - status.last_backup.completed_at_ms / 1000)
    elif any(each.keys for each in status.nodes):
        advice = f"Schedule `ringhold backup create DESTINATION`, or read why its job fails. {NEW_CLUSTER_ADVICE}"
        yield Finding("ok", "backups", "this cluster has records, but has never completed a backup", advice)
    for slot in points.slots if points is not None else ():
        yield judge_slot(slot.name, now - slot.last_point_ms / 1000)


def judge_backup(age_s: float) -> Finding:
    advice = f"Read why the backup job fails, or start it again. {NEW_CLUSTER_ADVICE}"
    message = f"the last backup is {uptime_text(max(0, age_s))} old"
    return Finding("ok", "backups", message, advice if age_s > BACKUP_AGE_S_MAX else "")


def judge_slot(name: str, age_s: float) -> Finding:
    advice = (
        "Check that `ringhold backup follow` is running. "
        f"If you have stopped it for good, run `ringhold backup follow --stop --slot {shlex.quote(name)}`."
    )
    message = f"the last restore point of slot {name} is {uptime_text(max(0, age_s))} old"
    return Finding("ok", "backups", message, advice if age_s > RESTORE_POINT_AGE_S_MAX else "")


def judge_standby(lag_s: float) -> Finding:
    advice = "Check that `ringhold backup restore --follow` is running, and `ringhold backup follow` for the source."
    message = f"this standby is {uptime_text(max(0, lag_s))} behind its source"
    return Finding("ok", "backups", message, advice if lag_s > RESTORE_POINT_AGE_S_MAX else "")


def check_tokens(status: ClusterStatus) -> Iterator[Finding]:
    """Report the users whose last token expires soon, and those for whom it just has."""
    expiring = [each for each in status.expiring_users if each.expires_in_s > 0]
    expired = [each for each in reversed(status.expiring_users) if each.expires_in_s <= 0]
    advice = (
        "Unless that is intended, run `ringhold token create USER --expires-in 90d` as an administrator, "
        "and give the new token to the application."
    )
    if status.continuous_backup is not None and status.continuous_backup.is_standby:
        advice += " Do that in the source, unless the user exists only in this standby."
    if expiring:
        users = listed([f"{each.name} (in {uptime_text(each.expires_in_s)})" for each in expiring])
        yield Finding("ok", "tokens", f"the last token of these users expires soon: {users}", advice)
    if expired:
        users = listed([f"{each.name} ({uptime_text(-each.expires_in_s)} ago)" for each in expired])
        yield Finding("ok", "tokens", f"the last token of these users has expired: {users}", advice)


def check_zones(status: ClusterStatus, topology: ClusterTopology) -> Iterator[Finding]:
    """Report the zones whose loss would cost a quorum, if the nodes name several."""
    zone_of = {node.name: node.zone for node in members_of(topology)}
    zones = set(zone_of.values())
    needed = needed_domains(voters_of_groups(status, topology), zone_of)
    if len(zones - {""}) < 2 or not needed:
        return
    if len(zones) < TOLERANT_REPLICAS_MIN:
        advice = (
            "Surviving the loss of a zone takes three zones and three replicas. Add a node in a third zone. "
            "With only two sites, run the cluster in one, and a standby in the other."
        )
    else:
        advice = "Use a replication factor of 3 or 5, and give the zones similar numbers of uncordoned nodes."
    yield Finding("ok", "zones", quorum_loss_text("zone", [zone or "(none)" for zone in needed]), advice)


def check_hosts(status: ClusterStatus, topology: ClusterTopology) -> Iterator[Finding]:
    """Report the machines whose loss would cost a quorum, if there are several, and the health does not say so."""
    host_of = {node.name: (node.zone, node.host) for node in members_of(topology)}
    hosts = set(host_of.values())
    needed = needed_domains(voters_of_groups(status, topology), host_of)
    if len(hosts) < 2 or not needed or has_problem(status, "TOO_FEW_HOSTS") or has_problem(status, "SINGLE_COPY"):
        return
    advice = "To survive the loss of a machine, use at least three, each with a similar number of nodes."
    if topology.replication_factor < TOLERANT_REPLICAS_MIN:
        advice = "To survive the loss of a machine, use at least three, and run `ringhold cluster set rf=3`."
    yield Finding("ok", "hosts", quorum_loss_text("host", [host for _, host in needed]), advice)


def members_of(topology: ClusterTopology) -> list[Node]:
    return [node for node in topology.nodes if node.state != "REMOVED" and not node.vacated]


def voters_of_groups(status: ClusterStatus, topology: ClusterTopology) -> list[Sequence[str]]:
    """The names of each group's nodes, once all moves are complete."""
    return [status.system_voters, *(each.replicas for each in topology.partitions)]


def needed_domains[Domain: Hashable](groups: Sequence[Sequence[str]], domain_of: Mapping[str, Domain]) -> set[Domain]:
    """The zones or machines without which some group has no majority.

    >>> needed_domains([["a", "b", "c"]], {"a": "east", "b": "east", "c": "west"})
    {'east'}
    """
    return {
        domain
        for voters in groups
        for domain, count in Counter(domain_of[name] for name in voters if name in domain_of).items()
        if 2 * count >= len(voters)
    }


def quorum_loss_text(kind: str, names: Sequence[str]) -> str:
    which = f"the {kind}" if len(names) == 1 else f"any one of the {kind}s"
    return f"the loss of {which} {listed(sorted(names))} would leave some data without a quorum"


def check_certificate_files(status: NodeStatus) -> Iterator[Finding]:
    """Report a certificate that clients reject, and new files that the node can't use."""
    if status.certificate_lacks_host:
        host, _ = parse_address(status.node.grpc_address)
        advice = (
            f"Run `ringhold certs create-node {first_process_name(status.node.name)} {host} --replace`, adding any "
            "other hosts by which clients reach it, and copy the certificate and its key to the node."
        )
        yield Finding("ok", "certificate", f"clients that connect to {host} reject it, as it lacks that host", advice)
    if status.certificate_error:
        message = f"it keeps its previous certificate, and could not start again: {status.certificate_error}"
        yield Finding("ok", "certificate", message, "Copy a matching certificate, key and CA file to the node.")


def has_problem(status: ClusterStatus, reason: str) -> bool:
    return any(problem.reason == reason for problem in status.problems)
