"""The rules and the dashboard use metrics that exist, and each alert has its entry in the manual and a test."""

import re

import pytest
from simulation.test_quotas import limit
from support.monitoring import ALERT_TESTS, ROOT, documented_configuration, panel_queries, rules
from support.scrapes import samples_of
from support.simulated_cluster import cluster
from support.virtual_time import virtual_time

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import TransferState
from ringhold.node.cluster.scrub.differences import Difference
from ringhold.node.cluster.snapshots.installation import HoldReason
from ringhold.node.server.metrics.metrics import transfer_metrics

RUNBOOK = "docs/operate/troubleshoot.md"
ONLY_WITH_TLS = "ringhold_certificate_expires_in_seconds"


def alerts() -> dict[str, dict]:
    return {rule["alert"]: rule for rule in rules() if "alert" in rule}


def test_each_alert_links_to_its_entry() -> None:
    """Exactly one entry names it, and no entry names an alert that does not exist."""
    entries = re.findall(r"^### (.+)\n\n((?:.+\n)+)", (ROOT / RUNBOOK).read_text(), re.MULTILINE)
    links = [
        (name, f"{RUNBOOK}#{heading.lower().replace(' ', '-')}")
        for heading, first_paragraph in entries
        for name in re.findall(r"`(Ringhold\w+)`", first_paragraph)
    ]
    assert sorted(links) == sorted((name, rule["annotations"]["runbook"]) for name, rule in alerts().items())
    assert [link for _, link in links if not re.search(r"#[a-z-]+$", link)] == [], "anchors have no punctuation"


def test_the_manual_describes_each_alert() -> None:
    """Its condition follows its name in parentheses, and starts with the rule's severity unless that is `warning`."""
    described = re.findall(r"`(Ringhold\w+)`\s\((?:(\w+):\s)?", (ROOT / RUNBOOK).read_text())
    assert {name: severity or "warning" for name, severity in described} == {
        name: rule["labels"]["severity"] for name, rule in alerts().items()
    }


def test_each_alert_fires_in_a_test_of_promtool() -> None:
    """`make monitoring-test` runs these."""
    tests = "".join(path.read_text() for path in ALERT_TESTS)
    assert set(re.findall(r'alertname="(\w+)"', tests)) == alerts().keys()


def test_each_reason_of_a_stalled_copy_has_its_advice() -> None:
    """The alert has the reason as a label."""
    entry = (ROOT / RUNBOOK).read_text().partition("### A snapshot transfer is stalled")[2].partition("##")[0]
    assert re.findall(r"^\| `(\w+)`", entry, re.MULTILINE) == list(HoldReason)


def test_the_manual_loads_the_rules() -> None:
    """Its configuration names their file."""
    assert [(ROOT / path).is_file() for path in documented_configuration()["rule_files"]] == [True]


@pytest.mark.long
@virtual_time
async def test_rules_and_panels_use_series_that_a_new_node_has() -> None:
    """Also the reasons that they select. A query with a wrong name returns nothing, and its alert never fires."""
    async with cluster(2) as made:
        await limit(made.node(0), b"a/", 1)  # the series of a quota begin with it
        made.node(0).scrubber.comparison.track(Difference(1, b"a", b"a", ("id-1",), is_minority=True))
        series = await samples_of(made.machines[0])
    queries = " ".join([*(rule["expr"] for rule in rules()), *(query for _, query in panel_queries())])
    queries += (ROOT / RUNBOOK).read_text()
    served = {f"ringhold_{name.partition('{')[0]}" for name in series}
    copy = TransferState(is_running=True, remaining_s=1, is_stalled=True)  # its series begin with it, too
    served |= {family.name for family in transfer_metrics([copy]) if family.series}
    assert set(re.findall(r"(?<![:\w])ringhold_\w+", queries)) - served == {ONLY_WITH_TLS}
    reasons = {reason for listed in re.findall(r'reason[=!~]+"(.+?)"', queries) for reason in listed.split("|")}
    assert "NO_PEERS" in reasons
    assert reasons <= set(re.findall(r'reason="([\w ]+)"', " ".join(series)))
