"""Formats the results of `status`, `cluster get`, `ring` and `explain`. See docs/reference/cli.md."""

import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import asdict, replace
from operator import attrgetter
from time import gmtime, strftime, time
from typing import TYPE_CHECKING

from ...core.language.documents.json_forms import indexes_json
from ...core.text.durations import duration_text
from ...core.text.listing import count_text
from ...core.text.open_nodes import CLOSING_ADVICE, open_nodes_text
from .errors import CommandFailed, runnable
from .health import HEALTH_STYLES, problem_lines
from .index_values import index_value_text
from .moves import group_name, move_parts
from .output import (
    OutputView,
    Unwrapped,
    borderless_table,
    field_table,
    printable,
    size_text,
    stacked,
    styled,
    tab_separated,
)
from .snapshot_transfers import transfer_parts
from .waiting_transactions import cluster_transactions, transactions_text

if TYPE_CHECKING:
    from rich.console import RenderableType
    from rich.text import Text

    from ..client.results import (
        ChangeHistory,
        ClusterStatus,
        ClusterTopology,
        Explanation,
        NodeStatus,
        UnhealthyReplica,
    )

LEADER_NEWS_S_MAX = 5.0
"""`ring` adds a note if the node that answered learned of a leader longer ago than this."""

DAY_S = 86_400
CERTIFICATE_S_MIN = 30 * DAY_S
"""`status` names certificates that expire sooner."""

OUTCOMES_RATIO_MIN = 0.25
"""`status` names the tables of request outcomes that are at least this full."""

SETTINGS = {
    "rf": "replicas of each partition",
    "heal_after_s": "until a dead node is vacated",
    "history_s": "of changes after the last watcher",
    "history_bytes": "of changes in each partition",
}

NO_ANSWER = "no answer"
STYLES = {
    NO_ANSWER: "bold red",
    "NORMAL": "green",
    "ALIVE": "green",
    "JOINING": "yellow",
    "LEAVING": "yellow",
    "SUSPECT": "yellow",
    "DEAD": "bold red",
    **{f"{state},cordoned": "yellow" for state in ("NORMAL", "JOINING", "LEAVING")},
    "vacated": "yellow",
    "REMOVED": "dim",
    "LEFT": "dim",
}


def status_view(status: "ClusterStatus", wide: bool = False) -> OutputView:
    """The status of the cluster. `wide` adds columns to the table and does not affect the other formats."""
    nodes = sorted_by_name(status).nodes
    fields = attrgetter(
        "node.name", "node.state", "node.liveness", "node.grpc_address", "partitions_led", "keys", "bytes"
    )
    return OutputView(
        table=lambda: status_table(status, wide),
        json=lambda: {**asdict(status), "nodes": [each.pop("node") | each for each in list(map(asdict, nodes))]},
        plain=lambda: tab_separated(map(fields, nodes)),
    )


def sorted_by_name(status: "ClusterStatus") -> "ClusterStatus":
    return replace(status, nodes=tuple(sorted(status.nodes, key=lambda each: natural_order(each.node.name))))


def status_table(
    status: "ClusterStatus", wide: bool, frame: "Callable[[RenderableType], RenderableType]" = Unwrapped
) -> "RenderableType":
    """The status, its problems, moves and nodes, and notes. `frame` is put around each table."""
    status = sorted_by_name(status)
    configured, current = status.replication_factor, status.effective_replication_factor
    factor = f"  replication factor {configured}" if configured else ""
    if status.health in HEALTH_STYLES and current < configured:
        factor += f", currently {current}"
    title = f"cluster {status.cluster_name}  id {status.cluster_id}  epoch {status.epoch}{factor}"
    parts = map(frame, [*move_parts(status), *transfer_parts(status.copies), nodes_table(status, wide)])
    footer = [*version_lines(status), *notes(status), *open_lines(status)]
    return stacked(styled(title, "bold"), *problem_lines(status), *parts, *footer)


def nodes_table(status: "ClusterStatus", wide: bool) -> "RenderableType":
    """All nodes that are not removed. Without `wide`, zones and lag, the table fits 80 characters."""
    nodes = [each for each in status.nodes if each.node.state != "REMOVED"]
    has_values = {"zone": any(each.node.zone for each in nodes), "behind": any(each.entries_behind for each in nodes)}
    shown = [name for name, (is_hidden, _, _) in COLUMNS.items() if wide or not is_hidden or has_values.get(name)]
    columns = {name: COLUMNS[name] for name in shown}
    table = borderless_table()
    for name, (_, is_figure, _) in columns.items():
        table.add_column(name, justify="right" if is_figure else "left")
    for each in nodes:
        cells = [text(each) if each.reachable or not is_figure else "-" for _, is_figure, text in columns.values()]
        table.add_row(*(styled(cell, STYLES.get(cell, "")) for cell in cells))
    return table


def notes(status: "ClusterStatus") -> "Iterator[Text]":
    """What is unusual about the nodes. The topology lists removed nodes permanently, so they are only counted."""
    removed = sum(each.node.state == "REMOVED" for each in status.nodes)
    if removed:
        yield styled(f"{count_text(removed, 'removed node')} not shown", "dim")
    for each in status.nodes:
        if each.leadership_blockers:
            blockers = ", ".join(each.leadership_blockers)
            yield styled(f"{each.node.name} does not accept leadership: {blockers}", "yellow")
    yield from healing_lines(status)
    yield from unreachable_lines(status)
    yield from health_lines(status)
    yield from security_lines(status)
    yield from outcome_lines(status)
    if status.history and status.history.partitions:
        yield styled(history_text(status.history), "dim")
    if (total := cluster_transactions(status)) and (text := transactions_text(total)):
        yield styled(text, "dim")
    if (backup := status.last_backup) is not None:
        when = utc_text(backup.completed_at_ms)
        yield styled(f"last backup {when}: {backup.name}, {count_text(backup.records, 'record')}", "dim")
    if (points := status.continuous_backup) is not None:
        for slot in points.slots:
            kept = f"{size_text(slot.bytes)} kept for slot {slot.name}"
            yield styled(f"last point {lag_text(slot.last_point_ms)}, {kept}", "dim")
        if points.standby_point_ms:
            yield styled(f"standby as of {lag_text(points.standby_point_ms)}", "dim")


def history_text(history: "ChangeHistory") -> str:
    """How far back the change history reaches, and how full the fullest one is."""
    reach = "" if history.reach_s is None else f" reaches back {uptime_text(history.reach_s)}"
    size = (
        f"{size_text(history.bytes)}, up to {size_text(history.largest_bytes)} of {size_text(history.bytes_max)} each"
    )
    return f"change history of {count_text(history.partitions, 'partition')}{reach}: {size}"


def lag_text(point_ms: int) -> str:
    return f"{utc_text(point_ms)}, lag {max(0, time() - point_ms / 1000):.0f} s"


def utc_text(time_ms: int) -> str:
    return strftime("%Y-%m-%d %H:%M:%S UTC", gmtime(time_ms // 1000))


def healing_lines(status: "ClusterStatus") -> "Iterator[Text]":
    """What healing waits for, unless that is listed as a problem, and the nodes in maintenance."""
    for wait in status.healing.waits if status.healing else ():
        if not wait.is_blocked:
            yield styled(wait.message, "yellow")
    if marked := [each.node.name for each in status.nodes if each.node.in_maintenance]:
        yield styled(f"in maintenance: {', '.join(marked)}", "yellow")


def outcome_lines(status: "ClusterStatus") -> "Iterator[Text]":
    """Warnings about each node's fullest table of request outcomes, well before requests fail with DEDUPE_FULL."""
    for each in status.nodes:
        tables = each.outcomes
        if tables and tables.fullest_ratio >= OUTCOMES_RATIO_MIN:
            holder = f", mostly by user {tables.largest_user}" if tables.largest_user else ""
            used = f"{tables.fullest_ratio:.0%} of the room for outcomes of requests is used{holder}"
            yield styled(f"partition {tables.fullest_partition}: {used}", "yellow")


def version_lines(status: "ClusterStatus") -> "Iterator[Text]":
    """The releases of the nodes that answered, the feature level, and whether it can be raised."""
    nodes = [each for each in status.nodes if each.node.state != "REMOVED"]
    names: dict[str, list[str]] = {}
    for each in nodes:
        if each.reachable:
            names.setdefault(each.version, []).append(each.node.name)
    level = f"feature level {status.feature_level}"
    if len(names) > 1:
        versions = (f"{version} on {', '.join(names[version])}" for version in sorted(names, key=natural_order))
        yield styled(f"{level}; versions: {'; '.join(versions)}", "yellow")
    elif names:
        yield styled(f"{level}; version {next(iter(names))}", "dim")
    supported = min((each.feature_level_max for each in nodes), default=0)
    if supported > status.feature_level:
        yield styled(
            runnable(f"all nodes support feature level {supported}; to enable it: ringhold cluster upgrade"), "yellow"
        )


def unreachable_lines(status: "ClusterStatus") -> "Iterator[Text]":
    """One line for each node that others have no connection with. There is no error if that node has to connect."""
    missed: dict[tuple[str, str], list[str]] = {}
    errors: dict[tuple[str, str], str] = {}
    for each in status.nodes:
        for peer in each.unreachable:
            place = (peer.name, peer.address)
            missed.setdefault(place, []).append(each.node.name)
            errors[place] = errors.get(place) or peer.error
    for place, error in errors.items():
        names, node = ", ".join(missed[place]), " at ".join(place)
        line = f"{names} can't connect to {node}: {error}" if error else f"{node} is not connected to {names}"
        yield styled(line, "yellow")


def security_lines(status: "ClusterStatus") -> "Iterator[Text]":
    """The nodes whose certificates expire soon, and those that accept unencrypted connections."""
    for each in status.nodes:
        left_s = chain_expires_in_s(each)
        if left_s is not None and left_s < CERTIFICATE_S_MIN:
            when = f"expires in {count_text(int(left_s // DAY_S), 'day')}" if left_s > 0 else "has expired"
            what = "the CA" if left_s == each.authority_expires_in_s else "the certificate"
            yield styled(f"{what} of {each.node.name} {when}", "yellow" if left_s > 0 else "bold red")
    insecure = [each.node.name for each in status.nodes if each.insecure]
    if insecure:
        yield styled(f"reachable from other machines without TLS: {', '.join(insecure)}", "yellow")


def chain_expires_in_s(status: "NodeStatus") -> float | None:
    """The time until a node's certificate expires, or one of its CAs. None without TLS."""
    times = (status.certificate_expires_in_s, status.authority_expires_in_s)
    return min((each for each in times if each is not None), default=None)


def open_names(status: "ClusterStatus") -> list[str]:
    """The names of the nodes that are known to be open."""
    return sorted((each.node.name for each in status.nodes if each.is_open), key=natural_order)


def open_lines(status: "ClusterStatus") -> "Iterator[Text]":
    """The nodes that serve other machines without a token or a certificate, and how to close them."""
    if names := open_names(status):
        yield styled(open_nodes_text(names), "bold yellow")
        yield styled(CLOSING_ADVICE, "yellow")


def health_lines(status: "ClusterStatus") -> "Iterator[Text]":
    """The replicas that are being rebuilt, and the damage that scrubs have found, by node."""
    for each in status.nodes:
        name = each.node.name
        if each.unhealthy:
            yield styled(f"{name} is rebuilding {count_text(len(each.unhealthy), 'replica')}:", "yellow")
            for replica in each.unhealthy:
                yield styled(f"  {unhealthy_text(replica)}", "yellow")
        if each.damage_found:
            found = f"{name} has found damaged data {count_text(each.damage_found, 'time')} since it started"
            yield styled(f"{found}; last full scrub: {age_text(each.scrub_age_s)}", "yellow")


def unhealthy_text(replica: "UnhealthyReplica") -> str:
    return f"{group_name(replica.partition)} {replica.health.lower()}: {replica.reason}"


def age_text(age_s: float | None) -> str:
    """A human-readable age.

    >>> age_text(None), age_text(59.4), age_text(7_300.0)
    ('not yet', '59 s ago', '2 h ago')
    """
    return "not yet" if age_s is None else f"{duration_text(age_s)} ago"


def state_text(status: "NodeStatus") -> str:
    node = status.node
    return ("vacated" if node.vacated else node.state) + (",cordoned" if node.cordoned else "")


def liveness_text(status: "NodeStatus") -> str:
    """The state of the node in gossip, or NO_ANSWER if it is ALIVE there but does not answer requests."""
    liveness = status.node.liveness
    return NO_ANSWER if not status.reachable and liveness in ("ALIVE", "UNSPECIFIED") else liveness


def uptime_text(seconds: float) -> str:
    """An uptime in the format of kubectl's AGE column.

    >>> [uptime_text(each) for each in (45.2, 720, 18_000, 260_000)]
    ['45s', '12m', '5h', '3d']
    """
    for unit, size in (("d", 86_400), ("h", 3_600), ("m", 60)):
        if seconds >= 2 * size:
            return f"{seconds // size:.0f}{unit}"
    return f"{seconds:.0f}s"


def certificate_text(expires_in_s: float | None) -> str:
    """How long the certificate is still valid.

    >>> certificate_text(8_640_001.0), certificate_text(-5.0), certificate_text(None)
    ('100d', 'expired', '-')
    """
    if expires_in_s is None:
        return "-"
    return uptime_text(expires_in_s) if expires_in_s > 0 else "expired"


COLUMNS: "Mapping[str, tuple[bool, bool, Callable[[NodeStatus], str]]]" = {
    "node": (False, False, lambda each: each.node.name),
    "state": (False, False, state_text),
    "liveness": (False, False, liveness_text),
    "gRPC": (True, False, lambda each: each.node.grpc_address),
    "HTTP": (True, False, lambda each: each.node.http_address),
    "zone": (True, False, lambda each: each.node.zone or "-"),
    "leads": (False, True, lambda each: str(each.partitions_led)),
    "replicas": (False, True, lambda each: str(each.replicas)),
    "behind": (True, True, lambda each: "-" if each.entries_behind is None else str(each.entries_behind)),
    "keys": (False, True, lambda each: str(each.keys)),
    "bytes": (False, True, lambda each: size_text(each.bytes)),
    "outcomes": (True, True, lambda each: str(each.outcomes.count) if each.outcomes else "-"),
    "engine": (True, True, lambda each: each.engine),
    "version": (True, True, lambda each: each.version),
    "certificate": (True, True, lambda each: certificate_text(chain_expires_in_s(each))),
    "up": (False, True, lambda each: uptime_text(each.uptime_s)),
}
"""The columns of the node table: whether it is hidden by default, whether it needs an answer of the node, its text."""


def settings_view(status: "ClusterStatus", only: str | None = None) -> OutputView:
    """The cluster-wide settings, or `only` one, each with its configured and its effective value."""
    after_s = status.healing.after_s if status.healing else 0
    values = {
        "rf": (status.replication_factor, status.effective_replication_factor),
        "heal_after_s": (after_s, after_s),
    }
    if (history := status.history) is not None:
        values |= {"history_s": (history.kept_s,) * 2, "history_bytes": (history.bytes_max,) * 2}
    elif only is not None and only not in values:
        raise CommandFailed(f"the release of the node that answered has no setting {only}: upgrade it")
    names = list(values) if only is None else [only]

    def table() -> "RenderableType":
        shown = borderless_table("setting", figures=["configured", "effective"])
        shown.add_column("")
        for name in names:
            is_off = name == "heal_after_s" and not after_s
            shown.add_row(name, *("off" if is_off else str(value) for value in values[name]), SETTINGS[name])
        return shown

    return OutputView(
        table=table,
        json=lambda: {name: {"configured": values[name][0], "effective": values[name][1]} for name in names},
        plain=lambda: tab_separated([[names[0], *values[names[0]]]]),  # scripts cut the factor out of the only line
    )


def ring_view(topology: "ClusterTopology") -> OutputView:
    topology = replace(topology, nodes=tuple(sorted(topology.nodes, key=lambda node: natural_order(node.name))))
    return OutputView(
        table=lambda: Unwrapped(ring_table(topology), fallback=ring_list(topology)),
        json=lambda: asdict(topology),
        plain=lambda: tab_separated(
            [
                partition.number,
                partition.leader or "-",
                ",".join(partition.replicas),
                partition.term,
                "-" if partition.leader_age_ms is None else partition.leader_age_ms,
            ]
            for partition in topology.partitions
        ),
    )


def ring_table(topology: "ClusterTopology") -> "RenderableType":
    """One column for each member. A removed node may have the name of the one that has replaced it."""
    names = [node.name for node in topology.nodes if node.state != "REMOVED"]
    table = borderless_table()
    table.show_footer = True
    table.add_column("partition", justify="right", footer="leads")
    for name in names:
        leads = sum(partition.leader == name for partition in topology.partitions)
        table.add_column(styled(name), justify="center", footer=str(leads))
    for partition in topology.partitions:
        marks: dict[str | None, str] = dict.fromkeys(partition.replicas, "○")
        marks[partition.leader] = "[green]●[/]"
        table.add_row(str(partition.number), *(marks.get(name, "") for name in names))
    return stacked(table, styled("● leader  ○ follower", "dim"), *leader_notes(topology))


def ring_list(topology: "ClusterTopology") -> "RenderableType":
    """The partitions as a list, for a cluster with too many nodes for one column each."""
    table = borderless_table("partition", "leader", "replicas")
    for partition in topology.partitions:
        table.add_row(str(partition.number), styled(partition.leader or "-"), styled(", ".join(partition.replicas)))
    return stacked(table, *leader_notes(topology))


def leader_notes(topology: "ClusterTopology") -> Iterator["Text"]:
    """What the node that answered does not know of the leaders, or learned long ago."""
    unknown = [partition for partition in topology.partitions if partition.leader is None]
    if unknown:
        yield styled(
            f"the node that answered does not know the leader of {count_text(len(unknown), 'partition')}", "yellow"
        )
    ages_s = [(partition.leader_age_ms or 0) / 1000 for partition in topology.partitions]
    old_s = [age_s for age_s in ages_s if age_s > LEADER_NEWS_S_MAX]
    if old_s:
        count = count_text(len(old_s), "partition")
        yield styled(f"it learned of the leader of {count} up to {age_text(max(old_s))}", "yellow")


def explanation_view(explanation: "Explanation") -> OutputView:
    fields = [
        ("key", printable(explanation.key)),
        ("hash", f"{explanation.hash:016x}"),
        ("partition", str(explanation.partition)),
        ("leader", explanation.leader or "-"),
        ("replicas", ",".join(explanation.replicas)),
        ("epoch", str(explanation.topology_epoch)),
        ("exists", "yes" if explanation.exists else "no"),
    ]
    if explanation.exists:
        fields += [
            ("version", str(explanation.version)),
            ("created", str(explanation.create_version)),
            ("value", f"{explanation.value_bytes} B"),
        ]
    for name, values in explanation.indexes.items():
        fields += [("index", f"{printable(name.encode())}={index_value_text(value)}") for value in values]
    return OutputView(
        table=lambda: field_table(fields),
        json=lambda: {
            **asdict(explanation),
            "hash": f"{explanation.hash:016x}",
            "indexes": indexes_json(explanation.indexes),
        },
        plain=lambda: tab_separated(fields),
    )


def natural_order(name: str) -> list[str | int]:
    """A sort key for names with numbers.

    >>> sorted(["node-10", "node-9"], key=natural_order)
    ['node-9', 'node-10']
    """
    return [int(part) if part.isdecimal() else part for part in re.split(r"(\d+)", name)]
