"""Local directories of 0.5.0."""

from pathlib import Path

import pytest
from releases.local_directory import FIXTURE
from releases.stopped_clusters import unpack
from support.releases import FORMAT_6

from ringhold import Client
from ringhold.ring.topology import FEATURE_LEVEL

READER = "import sys, ringhold; print(ringhold.Client.local(sys.argv[1], timeout=60).get('session').value)"


@pytest.mark.long
def test_it_opens_with_all_data_at_the_current_feature_level(tmp_path: Path) -> None:
    """It has no wall time, so its TTLs continue where they stood."""
    unpack(FIXTURE, tmp_path)
    with Client.local(tmp_path, timeout=60) as client:
        assert client.admin.status().feature_level == FEATURE_LEVEL
        assert len(list(client.scan(prefix="note/"))) == 10
        assert sorted(each.key for each in client.query({"topic": "opera"})) == [b"note/0", b"note/1"]
        assert 3_400 < client.get("session").ttl_s <= 3_600


@pytest.mark.exhaustive
def test_the_earlier_release_is_refused_while_it_is_open(tmp_path: Path) -> None:
    """The attempt does not disturb the node."""
    with Client.local(tmp_path, timeout=60) as client:
        assert "RuntimeError" in FORMAT_6.python("-c", READER, str(tmp_path)).stderr
        assert client.increment("n") == 1
