"""Local directories of every release since 0.5.0."""

import json
import time
from pathlib import Path

import pytest
from releases.local_directory import TTL_S, fixture_path
from releases.stopped_clusters import unpack
from releases.upgraded_folders import format_of
from support.nodes import run_ringhold
from support.releases import (
    RELEASE_0_5,
    RELEASE_0_6,
    RELEASE_0_7,
    RELEASE_0_8,
    RELEASE_0_9,
    RELEASE_0_10,
    RELEASE_0_11,
    RELEASE_0_12,
)

from ringhold import Client
from ringhold.node.state.datadir.directory import format_of_level
from ringhold.ring.topology import FEATURE_LEVEL, FEATURE_LEVEL_MIN

READER = "import sys, ringhold; print(ringhold.Client.local(sys.argv[1], timeout=60).count(prefix='note/'))"


def check_notes(client: Client) -> None:
    assert client.admin.status().feature_level == FEATURE_LEVEL
    assert len(list(client.scan(prefix="note/"))) == 10
    assert sorted(each.key for each in client.query({"topic": "opera"})) == [b"note/0", b"note/1"]


@pytest.mark.long
def test_a_directory_of_0_5_opens_with_all_data_at_the_current_feature_level(tmp_path: Path) -> None:
    """It has no wall time, so its TTLs continue where they stood."""
    unpack(fixture_path(RELEASE_0_5), tmp_path)
    with Client.local(tmp_path, timeout=60) as client:
        check_notes(client)
        assert 3_400 < client.get("session").ttl_s <= 3_600


@pytest.mark.long
@pytest.mark.parametrize(
    "release",
    [
        pytest.param(RELEASE_0_6, marks=pytest.mark.exhaustive, id="0.6.0"),
        pytest.param(RELEASE_0_7, marks=pytest.mark.exhaustive, id="0.7.0"),
        pytest.param(RELEASE_0_8, marks=pytest.mark.exhaustive, id="0.8.0"),
        pytest.param(RELEASE_0_9, marks=pytest.mark.exhaustive, id="0.9.0"),
        pytest.param(RELEASE_0_10, marks=pytest.mark.exhaustive, id="0.10.0"),
        pytest.param(RELEASE_0_11, marks=pytest.mark.exhaustive, id="0.11.0"),
        pytest.param(RELEASE_0_12, id="0.12.0"),
    ],
)
def test_a_later_directory_opens_with_all_data_before_and_after_its_level_is_raised(release, tmp_path):
    """After a command, 0.12.0 still opens it. `Client.local` raises the level. The TTLs have counted down."""
    unpack(fixture_path(release), tmp_path)
    scanned = run_ringhold("scan", "--prefix", "note/", "-o", "json", "--local", str(tmp_path))
    assert scanned.returncode == 0, scanned.stderr
    notes = [json.loads(json.loads(line)["value"]) for line in scanned.stdout.splitlines()]
    assert notes == [{"topic": "opera"}] * 2 + [{"topic": "jazz"}] * 8
    assert format_of(tmp_path) == format_of_level(FEATURE_LEVEL_MIN)
    assert RELEASE_0_12.python("-c", READER, str(tmp_path)).stdout == "10\n"
    with Client.local(tmp_path, timeout=60) as client:
        check_notes(client)
        record = client.get("written_at")
        closed_s = max(0.0, time.time() - float(record.value))
        assert record.ttl_s == pytest.approx(TTL_S - closed_s, abs=200)
    assert "has storage format" in RELEASE_0_12.python("-c", READER, str(tmp_path)).stderr


@pytest.mark.exhaustive
def test_the_earlier_release_is_refused_while_it_is_open(tmp_path: Path) -> None:
    """The attempt does not disturb the node."""
    with Client.local(tmp_path, timeout=60) as client:
        assert "RuntimeError" in RELEASE_0_5.python("-c", READER, str(tmp_path)).stderr
        assert client.increment("n") == 1
