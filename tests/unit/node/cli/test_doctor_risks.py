"""The notes of `doctor cluster` about a healthy cluster that is one step from an outage, and when it has none."""

from dataclasses import replace

import pytest

from ringhold.api.client import results
from ringhold.api.client.results import BackupSlot, CompletedBackup, ContinuousBackup, HealthProblem
from ringhold.node.cli.doctor.cluster import link_advice
from ringhold.node.cli.doctor.findings import DAY_S, Finding, judge_certificate
from ringhold.node.cli.doctor.risks import check_backups, check_hosts, check_tokens, check_zones, judge_slot
from ringhold.ring.node import NodeDescriptor
from ringhold.ring.placement import initial_topology

NOW = 1_000 * DAY_S
NODE = results.Node("a", "a", "a:1", "a:2", "", "", 1, "NORMAL", "ALIVE")
WITH_RECORDS = results.NodeStatus(NODE, True, 1, 1, 5, 50, "", "", 0)
STATUS = results.ClusterStatus("c", "id", 1, (WITH_RECORDS,), (), feature_level=8)


def notes(findings) -> list[Finding]:
    """Those with advice. None may change the exit code."""
    found = list(findings)
    assert {each.level for each in found} <= {"ok"}
    return [each for each in found if each.advice]


def ms_ago(seconds: float) -> int:
    return int((NOW - seconds) * 1000)


def backup(age_s: float) -> CompletedBackup:
    return CompletedBackup("nightly", ms_ago(age_s), 5, 50)


def followed(*ages_s: float) -> ContinuousBackup:
    slots = tuple(BackupSlot(f"s{at}", ms_ago(age_s), 0) for at, age_s in enumerate(ages_s))
    return ContinuousBackup(ms_ago(min(ages_s)), False, 0, slots)


def standby(lag_s: float) -> ContinuousBackup:
    return ContinuousBackup(0, True, ms_ago(lag_s))


@pytest.mark.parametrize(
    ("fields", "noted"),
    [
        ({}, "never completed a backup"),
        ({"nodes": (replace(WITH_RECORDS, keys=0),)}, ""),
        ({"problems": (HealthProblem("NO_SYSTEM_LEADER", ""),)}, ""),
        ({"last_backup": backup(2 * DAY_S - 1)}, ""),
        ({"last_backup": backup(-60)}, ""),
        ({"last_backup": backup(2 * DAY_S + 1)}, "the last backup is 2d old"),
        ({"last_backup": backup(0), "continuous_backup": followed(299)}, ""),
        ({"last_backup": backup(0), "continuous_backup": followed(1, 301)}, "slot s1 is 5m old"),
        ({"continuous_backup": standby(299)}, ""),
        ({"continuous_backup": standby(1), "last_backup": backup(9 * DAY_S)}, ""),
        ({"continuous_backup": ContinuousBackup(0, True, 0)}, ""),
        ({"continuous_backup": standby(301)}, "5m behind its source"),
    ],
)
def test_backups_that_are_missing_or_have_stopped(fields: dict, noted: str) -> None:
    found = notes(check_backups(replace(STATUS, **fields), NOW))
    assert [noted in each.message for each in found] == ([True] if noted else [])


def test_the_name_of_a_slot_is_quoted_for_the_shell() -> None:
    """By default it is the path of the destination."""
    assert "--slot '/mnt/my backups'`" in judge_slot("/mnt/my backups", 3_600).advice


def test_expiring_and_expired_tokens_are_told_apart() -> None:
    users = (results.ExpiringUser("old", -3 * DAY_S), results.ExpiringUser("shop", 3 * 3_600))
    assert [each.message for each in notes(check_tokens(replace(STATUS, expiring_users=users)))] == [
        "the last token of these users expires soon: shop (in 3h)",
        "the last token of these users has expired: old (3d ago)",
    ]


def test_a_standby_gets_new_tokens_from_its_source() -> None:
    """A token that is made in the standby would end the note, but not work in the source."""
    status = replace(STATUS, expiring_users=(results.ExpiringUser("shop", 60),))
    advice = [notes(check_tokens(replace(status, continuous_backup=each)))[0].advice for each in (standby(1), None)]
    assert ["source" in each for each in advice] == [True, False]


def placed(zones: str, hosts: str, factor: int) -> tuple[results.ClusterStatus, results.ClusterTopology]:
    """A new cluster. Each node has one letter of `zones` and of `hosts`, and a dash stands for no zone."""
    nodes = [
        replace(NODE, id=f"n{at}", name=f"n{at}", zone=zone.strip("-"), host=host)
        for at, (zone, host) in enumerate(zip(zones, hosts, strict=True))
    ]
    descriptors = [
        NodeDescriptor(each.id, each.name, "a:1", "a:2", host=each.host, zone=each.zone, weight=1) for each in nodes
    ]
    topology = initial_topology("c", "id", 8, factor, descriptors)
    partitions = tuple(results.Partition(at, targets, None, 0) for at, targets in enumerate(topology.targets))
    status = replace(STATUS, system_voters=topology.system_voters)
    return status, results.ClusterTopology("c", "id", 1, factor, tuple(nodes), partitions)


@pytest.mark.parametrize(
    ("zones", "hosts", "factor", "lost", "advice"),
    [
        ("aabb", "pqrs", 3, "any one of the zones a, b", "third zone"),
        ("aab", "pqr", 3, "the zone a", "third zone"),
        ("aabb", "pqrs", 4, "any one of the zones a, b", "third zone"),
        ("aaabc", "pqrst", 5, "the zone a", "similar numbers"),
        ("aabbcc", "pqrstu", 4, "any one of the zones a, b, c", "3 or 5"),
        ("aabbc", "pqrst", 3, "", ""),
        ("aabbc", "pqrst", 5, "", ""),
        ("aaaabc", "pqrstu", 3, "", ""),
        ("aaa", "pqr", 3, "", ""),
        ("---", "pqr", 3, "", ""),
        ("---", "ppp", 3, "", ""),
        ("-", "p", 1, "", ""),
        ("---", "ppq", 3, "the host p", "at least three"),
        ("---", "pqr", 1, "any one of the hosts p, q, r", "rf=3"),
    ],
)
def test_a_zone_or_a_host_that_a_quorum_needs(zones: str, hosts: str, factor: int, lost: str, advice: str) -> None:
    cluster = placed(zones, hosts, factor)
    found = notes([*check_zones(*cluster), *check_hosts(*cluster)])
    assert [(f"loss of {lost} would" in each.message, advice in each.advice) for each in found] == (
        [(True, True)] if lost else []
    )


def test_the_system_group_needs_a_quorum_too() -> None:
    status, topology = placed("aabc", "pqrs", 3)
    (found,) = notes(check_zones(replace(status, system_voters=("n0", "n1", "n2")), topology))
    assert "the zone a " in found.message


def test_a_host_that_the_health_names_is_not_named_again() -> None:
    status, topology = placed("---", "ppq", 3)
    assert notes(check_hosts(replace(status, problems=(HealthProblem("TOO_FEW_HOSTS", ""),)), topology)) == []


@pytest.mark.parametrize(
    ("own", "authority", "label", "days", "advice"),
    [
        (365, 3_000, "ok", "365.0", ""),
        (365, 31, "ok", "31.0", ""),
        (365, 5, "note", "5.0", "Rotate"),
        (5, 5, "warning", "5.0", "Rotate"),
        (5, 20, "warning", "5.0", "Rotate"),
        (5, 3_000, "warning", "5.0", "create-node"),
    ],
)
def test_a_certificate_lasts_no_longer_than_its_ca(
    own: int, authority: int, label: str, days: str, advice: str
) -> None:
    """The CA changes the days and the advice, but not the exit code."""
    found = judge_certificate(own * DAY_S, authority * DAY_S, is_exposed=False)
    assert (found.label, f"for {days} more days" in found.message, advice in found.advice) == (label, True, True)


@pytest.mark.parametrize(
    ("error", "causes"),
    [
        ("the node that opened the stream does not know the cluster secret", ["secret"]),
        ("Tls handshake failed: CERTIFICATE_VERIFY_FAILED: self signed certificate", ["certificate"]),
        ("Connection refused", ["ports"]),
        ("", ["secret", "certificate", "ports"]),
    ],
)
def test_the_advice_for_a_missing_connection_fits_its_cause(error: str, causes: list[str]) -> None:
    assert [each for each in ("secret", "certificate", "ports") if each in link_advice(error)] == causes
