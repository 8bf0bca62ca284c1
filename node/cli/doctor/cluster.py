"""Checks a running cluster by what its nodes report, and tries their ports from this machine."""

import re
import time
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from functools import partial

from ringhold.api.cli.options import ClientOptions
from ringhold.api.client import Client, ClusterStatus, ClusterTopology, NodeActivity, NodeStatus, UnreachableNode
from ringhold.api.errors import AccessDenied, InvalidRequest, Reason, RingholdError, Unsupported, format_key
from ringhold.api.views.cluster import open_names
from ringhold.api.views.errors import error_message
from ringhold.api.views.output import size_text
from ringhold.core.language.indexes.time_zones import changed_zones
from ringhold.core.text.open_nodes import CLOSING_ADVICE, open_nodes_text
from ringhold.core.wire.declared_indexes import outdated_text
from ringhold.core.wire.old_clusters import check_level
from ringhold.ring.hashing import hashed_part
from ringhold.ring.placement import partition_shortage

from ...control.admin.health_advice import HEALTH_ADVICE, advice_by_reason
from .findings import Finding, connection_problems, judge_certificate, judge_descriptors, judge_sync
from .risks import check_backups, check_certificate_files, check_hosts, check_tokens, check_zones

NEARLY_FULL_RATIO = 0.9
COUNT_AGE_S_MAX = 600
NAMED_SHARE_MIN = 0.1
"""A hash tag is named if it has at least this fraction of its partition's bytes."""

NOTED_PROBLEMS = {"CLOCK_SKEW": "clocks", "SINGLE_COPY": "replicas"}
"""The check that reports each of these reasons. They are no warnings: a mere upgrade must not change the exit code."""

CONNECTING_S = 3.0
"""How long the other nodes get to connect to one that has just started. They try at least once a second."""

SQLITE_BYTES_WARNING = 2 * 1024**3
"""About twice the largest node of the drill on sqlite. See docs/operate/capacity-planning.md."""


def cluster_findings(options: ClientOptions) -> Iterator[Finding]:
    """Run all checks of `doctor cluster`. Raises InvalidRequest for wrong options."""
    activities: dict[str, NodeActivity] = {}
    why_no_activity = "it does not report descriptors and syncs"
    try:
        with options.connect() as client:
            status = client.admin.status()
            check_level(status.feature_level)
            of_indexes = list(check_index_rules(client)) if status.health != "NOT_SERVING" else []
            of_usage = list(check_usage(client, status)) if status.health != "NOT_SERVING" else []
            of_topology = list(check_topology(client, status)) if status.health != "NOT_SERVING" else []
            try:
                if not refuses_all_requests(status):  # the client would retry until its timeout
                    activities = {node.name: node for node in client.admin.activity(limit=1).nodes}
            except RingholdError as error:
                why_no_activity = f"descriptors and syncs are unknown: {error_message(error)}"
    except InvalidRequest:
        raise
    except Unsupported as error:
        yield Finding("failure", "versions", error_message(error), "Upgrade the cluster, or use its own `doctor`.")
        return
    except AccessDenied as error:
        yield Finding("failure", "connection", error_message(error), "Use a token with the permission cluster.view.")
        return
    except RingholdError as error:
        advice = "If a node does not start, run `ringhold doctor node` on its machine."
        if error.reason == Reason.NOT_LOCAL:
            advice = "Run this command on the machine of a node, as its Unix user or as root."
        yield Finding("failure", "connection", error_message(error), advice)
        return
    nodes = sorted((each for each in status.nodes if each.node.state != "REMOVED"), key=lambda each: each.node.name)
    yield from check_health(status)
    yield check_versions(status, [each for each in nodes if each.reachable])
    yield from check_access(status)
    yield from check_noted_problems(status)
    yield from check_healing(status)
    yield from check_tokens(status)
    yield from check_backups(status, time.time())
    yield from of_topology
    yield from of_indexes
    yield from of_usage
    problems = connection_problems([at for each in nodes for at in (each.node.grpc_address, each.node.http_address)])
    for each in nodes:
        findings = list(check_node(each, problems))
        if each.reachable and not refuses_all_requests(status):
            findings += check_activity(each, activities.get(each.node.name), why_no_activity)
        yield from (finding._replace(node=each.node.name) for finding in findings)
    yield from check_links(status, problems, partial(status_after_pause, options))


def refuses_all_requests(status: ClusterStatus) -> bool:
    """Whether the nodes answer nothing but the status and the topology."""
    return status.health == "NOT_SERVING" and any(
        problem.reason == Reason.RULES_OUTDATED for problem in status.problems
    )


def check_links(
    status: ClusterStatus, closed_addresses: Container[str], later_status: Callable[[], ClusterStatus]
) -> Iterator[Finding]:
    """Report the connections that are missing now, and again in `later_status`.

    A starting node listens before the others know of it or have connected to it. In a single status, it looks like a
    node behind a firewall.
    """
    missing = missing_links(status, closed_addresses)
    if not missing:
        return
    try:
        # Either end may report the link, because the second status can come from the other side of the firewall.
        later = set(map(frozenset, missing_links(later_status(), closed_addresses)))
        missing = {names: peer for names, peer in missing.items() if frozenset(names) in later}
    except RingholdError as error:
        message = f"the missing connections could not be checked a second time: {error_message(error)}"
        yield Finding("warning", "ports", message, "Try again.")
    for (name, _), peer in missing.items():
        message = f"it has no connection to {peer.name} at {peer.address}{peer.error and f': {peer.error}'}"
        yield Finding("warning", "ports", message, link_advice(peer.error))._replace(node=name)


def link_advice(error: str) -> str:
    """What to do about a missing connection. `error` is empty if it is the other node that has to open it."""
    if "cluster secret" in error:
        return "Copy the cluster secret from a working node to the one that differs, which needs no restart."
    if "certificate" in error.lower():
        return "Check that both nodes have unexpired certificates, and a CA file that has the CAs of both."
    if not error:
        return (
            "If that node runs, its log says why it can't connect. Check its cluster secret and its certificate, "
            "and that both ports of all nodes are open to it."
        )
    return "If that node runs, open both of its ports to all other nodes."


def missing_links(status: ClusterStatus, closed_addresses: Container[str]) -> dict[tuple[str, str], UnreachableNode]:
    """Missing connections to nodes that seem to be running, by the names of both ends.

    `check_health` reports the nodes that are down.
    """
    # A replacement listens on the ports of the dead node while it waits for its name.
    is_replacing = any(problem.reason == "NAME_TAKEN" for problem in status.problems)
    running = set()
    for each in status.nodes:
        shows_life = each.node.liveness == "ALIVE" or each.node.grpc_address not in closed_addresses
        if each.node.state != "REMOVED" and (each.reachable or (shows_life and not is_replacing)):
            running.add(each.node.name)
    links = {(each.node.name, peer.name): peer for each in status.nodes for peer in each.unreachable}
    return {names: peer for names, peer in links.items() if peer.name in running}


def status_after_pause(options: ClientOptions) -> ClusterStatus:
    time.sleep(CONNECTING_S)
    with options.connect() as client:
        return client.admin.status()


def check_health(status: ClusterStatus) -> Iterator[Finding]:
    problems = [problem for problem in status.problems if problem.reason not in NOTED_PROBLEMS]
    if not problems:
        yield Finding("ok", "health", "every partition has a leader and all its replicas")
    for problem in problems:
        advice = advice_by_reason(each.reason for each in problems).get(problem.reason, "See `ringhold status`.")
        yield Finding("failure" if status.health == "NOT_SERVING" else "warning", "health", problem.message, advice)


def check_access(status: ClusterStatus) -> Iterator[Finding]:
    """Report open nodes. That is no warning, because a mere upgrade must not change the exit code."""
    if names := open_names(status):
        yield Finding("ok", "access", open_nodes_text(names), CLOSING_ADVICE)


def check_noted_problems(status: ClusterStatus) -> Iterator[Finding]:
    for problem in status.problems:
        if check := NOTED_PROBLEMS.get(problem.reason):
            yield Finding("ok", check, problem.message, HEALTH_ADVICE[problem.reason])


def check_healing(status: ClusterStatus) -> Iterator[Finding]:
    """Report on healing. Disabled healing is no warning, because a mere upgrade must not change the exit code."""
    if status.healing is None:
        return
    if status.healing.after_s:
        yield Finding("ok", "healing", f"the replicas of a dead node are rebuilt after {status.healing.after_s} s")
    else:
        advice = "Run `ringhold cluster set heal_after_s=600`."
        yield Finding("ok", "healing", "it is off: a dead node keeps its replicas until it is removed", advice)
    for wait in status.healing.waits:
        if not wait.is_blocked:  # otherwise it is among the problems of health
            yield Finding("warning", "healing", wait.message, "See docs/operate/scale.md.")
    if marked := sorted(each.node.name for each in status.nodes if each.node.in_maintenance):
        advice = "When the work is done, run `ringhold node maintenance NAME --end`."
        yield Finding("warning", "healing", f"in maintenance, and so never vacated: {', '.join(marked)}", advice)


def check_topology(client: Client, status: ClusterStatus) -> Iterator[Finding]:
    topology = client.admin.topology()
    yield from check_partitions(topology)
    yield from check_zones(status, topology)
    yield from check_hosts(status, topology)


def check_partitions(topology: ClusterTopology) -> Iterator[Finding]:
    """Reports nodes that lead nothing. That is no warning, because a mere upgrade must not change the exit code."""
    nodes = sum(node.state in ("JOINING", "NORMAL") and not node.vacated for node in topology.nodes)
    if shortage := partition_shortage(nodes, len(topology.partitions)):
        yield Finding("ok", "partitions", "there are fewer partitions than nodes", shortage)


def check_index_rules(client: Client) -> Iterator[Finding]:
    """Report the indexes with outdated rules, as far as the user may see them."""
    try:
        indexes = client.list_indexes()
    except RingholdError as error:
        yield Finding("warning", "indexes", f"their rules are unknown: {error_message(error)}", "Try again.")
        return
    for index in indexes:
        if text := outdated_text(index):
            advice = "Run `ringhold index rebuild NAME`." + " The index serves meanwhile." * (index.state == "READY")
            if changed_zones((index.filter or "", *index.fields)):  # a plain rebuild keeps the stored transitions
                advice = "Run `ringhold index rebuild NAME` with its `--field` and `--filter` options, zones by name."
            # The index answers as it always has, so a mere upgrade must not change the exit code.
            yield Finding("ok", "indexes", f"{format_key(index.name.encode())} {text}", advice)


def check_versions(status: ClusterStatus, reachable: Sequence[NodeStatus]) -> Finding:
    releases: dict[tuple[str, int], list[str]] = {}
    for each in reachable:
        releases.setdefault((each.version, each.feature_level_max), []).append(each.node.name)
    message = "; ".join(
        f"{version} with feature level {level} on {', '.join(names)}" for (version, level), names in releases.items()
    )
    if len(releases) > 1:
        return Finding("warning", "versions", message, "Upgrade the remaining nodes, one by one.")
    if any(level > status.feature_level for _, level in releases):
        advice = "Run `ringhold cluster upgrade` when you no longer need to roll back."
        return Finding("warning", "versions", f"{message}, but the cluster uses a lower level", advice)
    return Finding("ok", "versions", message)


def check_node(status: NodeStatus, problems: Mapping[str, str]) -> Iterator[Finding]:
    """Check the ports and the certificate of one node. `problems` are connection errors by address."""
    addresses = (status.node.grpc_address, status.node.http_address)
    if closed := [problems[address] for address in addresses if address in problems]:
        advice = "Clients on this machine need them. Check the firewall, --advertise-grpc and --advertise-http."
        yield Finding("warning", "ports", "; ".join(closed), advice if status.reachable else "Start the node.")
    else:
        yield Finding("ok", "ports", f"{' and '.join(addresses)} accept connections")
    if status.reachable:
        yield judge_certificate(
            status.certificate_expires_in_s, status.authority_expires_in_s, is_exposed=status.insecure
        )
        yield from check_certificate_files(status)


def check_activity(status: NodeStatus, activity: NodeActivity | None, silence: str) -> Iterator[Finding]:
    """Check the descriptors and the disk of a node that answers. `silence` says why `activity` is None."""
    if activity is None:
        yield Finding("warning", "activity", silence, "Try again.")
        return
    if activity.descriptors_max:
        yield judge_descriptors(activity.descriptors, activity.descriptors_max)
    if activity.sync_s:
        yield judge_sync(activity.sync_s)
    yield judge_engine(status.engine, activity.disk_bytes)


def judge_engine(engine: str, disk_bytes: int) -> Finding:
    message = f"{engine} has {size_text(disk_bytes)} on disk"
    if engine != "sqlite" or disk_bytes < SQLITE_BYTES_WARNING:
        return Finding("ok", "engine", message)
    advice = "Change to rocksdb, which writes far less per Set, or add nodes. See docs/operate/capacity-planning.md."
    limit = size_text(SQLITE_BYTES_WARNING)
    return Finding("warning", "engine", f"{message}; from {limit} on, a node has outgrown it", advice)


def check_usage(client: Client, status: ClusterStatus) -> Iterator[Finding]:
    """Check the quotas, and name the hash tags that make a partition large, as far as the user may read them."""
    try:
        yield from check_quotas(client)
        for problem in status.problems:
            if problem.reason == "PARTITION_LARGE" and (named := re.match(r"partition (\d+) ", problem.message)):
                yield from check_tags(client, int(named[1]))
    except AccessDenied:  # the user need not read any key
        return
    except RingholdError as error:
        yield Finding("warning", "usage", f"it is unknown: {error_message(error)}", "Try again.")


def check_quotas(client: Client) -> Iterator[Finding]:
    for quota in client.admin.quotas():
        if quota.used_bytes >= NEARLY_FULL_RATIO * quota.bytes_max:
            uses = f"{format_key(quota.prefix)} uses {size_text(quota.used_bytes)} of {size_text(quota.bytes_max)}"
            message = f"{uses}, so writes that add to it are refused" if quota.is_full else uses
            yield Finding("warning", "quota", message, "Delete records, or raise it with `ringhold quota set`.")


def check_tags(client: Client, partition: int) -> Iterator[Finding]:
    root = client.admin.usage(depth=1, limit=3, separators="}", partition=partition, max_age=COUNT_AGE_S_MAX).root
    for child in root.children:
        if hashed_part(child.prefix) != child.prefix and child.total_bytes >= NAMED_SHARE_MIN * root.total_bytes:
            tag = f"the hash tag {format_key(hashed_part(child.prefix))}"
            has = f"{size_text(child.total_bytes)} under {format_key(child.prefix)} in partition {partition}"
            advice = "Give these keys several tags, or none if no query or transaction needs them together."
            yield Finding("warning", "usage", f"{tag} has {has}", advice)
