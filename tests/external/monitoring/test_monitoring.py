"""Tests of the alerts and the dashboard with a real Prometheus: `make monitoring-test`. They are not in `make test`.

The rules are used as they are shipped, so the scenarios take minutes. They mostly wait, and run side by side, each with
its own cluster, which is a job of one Prometheus.
"""

import json
import math
import re
import shutil
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path
from threading import Event

import pytest
from external.monitoring.prometheus import Prometheus, running_prometheus
from support.monitoring import DASHBOARD, panel_queries
from support.nodes import NodeProcess, node_processes, running_nodes

from ringhold import Client, RingholdError
from ringhold.api import backup

STEP_S = 0.5
OUTAGE_S = 20.0
AWAY_S = 25.0
"""How long a node is down in the rolling restart. Six restarts take longer than RingholdUnderReplicated waits."""
ALERT_S_MAX = 420.0
JOB_BY_PANEL = {"Lag of the continuous backup": "paused_archiver", "Lag of the standby": "paused_standby"}
"""The panels that are empty for other clusters."""


@dataclass
class Scenario:
    """A cluster, and a client that writes and reads whenever the scenario waits."""

    job: str
    nodes: Sequence[NodeProcess]
    client: Client
    prometheus: Prometheus
    backups: backup.BackupDestination
    errors: list[RingholdError] = field(default_factory=list)

    def work(self, seconds: float, until=lambda: False) -> None:
        end = time.monotonic() + seconds
        while time.monotonic() < end and not until():
            key = f"key:{time.monotonic_ns() % 101}"
            try:
                self.client.set(key, b"value")
                self.client.get(key)
            except RingholdError as error:
                self.errors.append(error)
            time.sleep(STEP_S)

    def work_until(self, *alerts: str) -> None:
        self.work(ALERT_S_MAX, until=lambda: set(alerts) <= self.fired)

    def work_until_recovered(self) -> None:
        self.work(ALERT_S_MAX, until=lambda: not self.firing)
        firing = self.firing
        assert not firing, f"still firing: {sorted(firing)}"

    @property
    def fired(self) -> set[str]:
        return self.prometheus.alerts(self.job)

    @property
    def firing(self) -> set[str]:
        found = self.prometheus.get("query", query=f'ALERTS{{job="{self.job}", alertstate="firing"}}')
        return {each["metric"]["alertname"] for each in found["result"]}


def outage(scenario: Scenario) -> None:
    """Two of three nodes are away for 20 s. The errors of that time are the first that the third node returns."""
    survivor, *others = scenario.nodes
    with Client(survivor.grpc, timeout=2.0) as scenario.client:
        scenario.work(2 * STEP_S)
        for node in others:
            node.kill()
        scenario.work(OUTAGE_S)
        for node in others:
            node.start()
        scenario.work_until("RingholdClusterDown", "RingholdPartitionsUnavailable", "RingholdRequestsFailing")
        scenario.work_until_recovered()


def lost_replica(scenario: Scenario) -> None:
    """A node dies and loses its engine. It rebuilds its replicas when it is started again."""
    node = scenario.nodes[-1]
    node.kill()
    shutil.rmtree(node.data_dir / "engine")
    scenario.work_until("RingholdUnderReplicated", "RingholdNodeDown")
    node.start()
    scenario.work_until_recovered()


def too_few_nodes(scenario: Scenario) -> None:
    """Two nodes have a replication factor of three. All replicas that exist are working."""
    scenario.client.admin.set_replication_factor(3)
    scenario.work_until("RingholdUnderReplicated")
    scenario.client.admin.set_replication_factor(1)
    scenario.work_until_recovered()


def full_disk(scenario: Scenario) -> None:
    """The disk of a node has less free space than its reserve. Raising the reserve needs no device of its own."""
    node = scenario.nodes[-1]
    arguments, node.arguments = node.arguments, [*node.arguments, "--disk-reserve-bytes", str(2**50)]
    node.terminate()
    node.start()
    scenario.work_until("RingholdDiskFull")
    node.arguments = arguments
    node.terminate()
    node.start()
    scenario.work_until_recovered()


def stalled_copy(scenario: Scenario) -> None:
    """A node rebuilds a large replica: at a rate that is as good as none, then slowly enough for Prometheus to see it.

    A third restart would fire RingholdNodeRestarting, which lasts for a quarter of an hour.
    """
    node = scenario.nodes[-1]
    for number in range(200):
        scenario.client.set(f"{{large}}:{number}", bytes(100_000))

    def start_with(rate: int) -> None:
        node.environment = {**node.environment, "RINGHOLD_SNAPSHOT_BYTES_PER_S_MAX": str(rate)}
        node.start()

    node.kill()
    shutil.rmtree(node.data_dir / "engine")
    start_with(100)
    scenario.work_until("RingholdCopyStalled", "RingholdUnderReplicated")
    node.terminate()
    start_with(300_000)
    moving = f'ringhold_copy_remaining_seconds{{job="{scenario.job}"}}'
    scenario.work(ALERT_S_MAX, until=lambda: scenario.prometheus.values(moving))
    copying = f'ringhold_copy_remaining_bytes{{job="{scenario.job}"}}'
    scenario.work(ALERT_S_MAX, until=lambda: not scenario.prometheus.values(copying))
    assert scenario.prometheus.values(copying) == []
    scenario.work_until_recovered()


def rolling_restart(scenario: Scenario) -> None:
    for node in (*scenario.nodes, *scenario.nodes):
        assert node.terminate() == 0
        scenario.work(AWAY_S)
        node.start()
        scenario.work(ALERT_S_MAX, until=node.is_ready)
    with suppress(RingholdError):  # so that the dashboard has an error to show
        scenario.client.get("absent")
    scenario.work(OUTAGE_S)


def paused_archiver(scenario: Scenario) -> None:
    """The archiver ends after its first point, and is started again when the alert has fired."""

    def follow_briefly() -> None:
        stop = Event()
        events = backup.BackupEvents(progress=lambda *_: stop.set())
        backup.follow_cluster(scenario.client, scenario.backups, events=events, stop=stop)

    follow_briefly()
    scenario.work_until("RingholdContinuousBackupLagging")
    follow_briefly()
    scenario.work_until_recovered()


def paused_standby(scenario: Scenario) -> None:
    """It gets the first point of `paused_archiver`, and the second only when its own alert has fired."""
    stop = Event()
    stop.set()

    def apply_points(count: int) -> None:
        def are_stored() -> bool:
            return sum(bool(series.points) for series in backup.list_series(scenario.backups)) >= count

        scenario.work(ALERT_S_MAX, until=are_stored)
        backup.keep_standby(scenario.client, scenario.backups, backup.RestoreOptions(overwrite=True), stop=stop)

    apply_points(1)
    scenario.work_until("RingholdStandbyLagging")
    apply_points(2)
    scenario.work_until_recovered()


def run(course, scenario: Scenario) -> Scenario:
    """Begin when each node has been scraped twice, as in a cluster that has been running."""
    scraped = f'count_over_time(ringhold_ready{{job="{scenario.job}"}}[1m]) > 1'
    scenario.work(ALERT_S_MAX, until=lambda: len(scenario.prometheus.values(scraped)) == len(scenario.nodes))
    course(scenario)
    return scenario


@pytest.fixture(scope="module")
def scenarios(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Future[Scenario]]]:
    if shutil.which("prometheus") is None:
        pytest.fail("this needs prometheus: run make monitoring-tools")
    folder: Path = tmp_path_factory.mktemp("monitoring")
    courses = {course.__name__: course for course in (outage, lost_replica, full_disk, stalled_copy, rolling_restart)}
    clusters = {job: node_processes(folder / job, 3, ["--partitions", "8"]) for job in courses}
    for course in (too_few_nodes, paused_archiver, paused_standby):
        job = course.__name__
        courses[job] = course
        count = 2 if course is too_few_nodes else 1
        clusters[job] = node_processes(folder / job, count, ["--partitions", "2", "--replication-factor", "1"])
    backups = backup.BackupDestination(tmp_path_factory.mktemp("backups"))
    with ExitStack() as stack:
        for nodes in clusters.values():
            for node in nodes:
                node.command_prefix = ["env"]  # not forked, because threads start them
            stack.enter_context(running_nodes(nodes))
        prometheus = stack.enter_context(running_prometheus(folder, clusters))
        clients = {job: stack.enter_context(Client([node.grpc for node in clusters[job]])) for job in courses}
        threads = stack.enter_context(ThreadPoolExecutor(len(courses)))
        yield {
            job: threads.submit(run, course, Scenario(job, clusters[job], clients[job], prometheus, backups))
            for job, course in courses.items()
        }


@pytest.mark.parametrize(
    ("job", "alerts"),
    [
        ("outage", {"RingholdClusterDown", "RingholdPartitionsUnavailable", "RingholdRequestsFailing"}),
        ("full_disk", {"RingholdDiskFull"}),
        ("lost_replica", {"RingholdUnderReplicated", "RingholdNodeDown"}),
        ("too_few_nodes", {"RingholdUnderReplicated"}),
        ("stalled_copy", {"RingholdCopyStalled", "RingholdUnderReplicated"}),
        ("paused_archiver", {"RingholdContinuousBackupLagging"}),
        ("paused_standby", {"RingholdStandbyLagging"}),
    ],
)
def test_a_failure_fires_its_alerts(scenarios: dict[str, Future[Scenario]], job: str, alerts: set[str]) -> None:
    """It fires no others, and they end after the repair."""
    assert scenarios[job].result().fired == alerts


def test_a_rolling_restart_fires_no_alert(scenarios: dict[str, Future[Scenario]]) -> None:
    """Although the rules notice it. No request fails either."""
    scenario = scenarios["rolling_restart"].result()
    assert (scenario.fired, scenario.errors) == (set(), [])
    assert {"RingholdUnderReplicated", "RingholdNodeDown"} <= scenario.prometheus.alerts(scenario.job, "pending")


def test_each_query_of_the_dashboard_returns_data(scenarios: dict[str, Future[Scenario]]) -> None:
    """With the values that Grafana gives to the variables. The query for the clusters finds all."""
    prometheus = scenarios["rolling_restart"].result().prometheus

    def expanded(query: str, panel: str = "") -> str:
        variables = {"$namespace": ".*", "$job": JOB_BY_PANEL.get(panel, "rolling_restart"), "$__rate_interval": "10m"}
        if query.startswith("ringhold_copy_"):  # these series have ended with their copy
            query = f"last_over_time({query}[1h])"
            variables["$job"] = scenarios["stalled_copy"].result().job
        return re.sub(r"\$\w+", lambda name: variables[name[0]], query)

    empty = [
        title for title, query in panel_queries() if all(map(math.isnan, prometheus.values(expanded(query, title))))
    ]
    assert empty == []
    queries = {each["name"]: each["query"] for each in json.loads(DASHBOARD.read_text())["templating"]["list"]}
    selector, label = re.fullmatch(r"label_values\((.+), (\w+)\)", expanded(queries["job"])).groups()
    assert set(prometheus.get(f"label/{label}/values", **{"match[]": selector})) == set(scenarios)


def test_each_rule_is_evaluated(scenarios: dict[str, Future[Scenario]]) -> None:
    """A rule whose series do not match each other fails only when it meets them."""
    groups = scenarios["rolling_restart"].result().prometheus.get("rules")["groups"]
    assert {rule["health"] for group in groups for rule in group["rules"]} == {"ok"}
