"""What 0.9.0 makes of a version with a two-digit part, which sorts before its own as a string."""

import json

import pytest
from support.nodes import node_processes, running_nodes
from support.releases import RELEASE_0_9

from ringhold import Client, __version__

pytestmark = pytest.mark.exhaustive


def test_an_earlier_release_reports_this_one_as_the_later(tmp_path):
    """Its node serves this client and passes this node's version on, and its `status` lists that version last."""
    old, new = nodes = node_processes(tmp_path, 2, ["--partitions", "2"])
    old.release, version = RELEASE_0_9, "0.9.0"
    with running_nodes(nodes), Client(old.grpc, timeout=60) as client:
        assert client.increment("n") == 1
        assert {each.node.name: each.version for each in client.admin.status().nodes} == {
            old.name: version,
            new.name: __version__,
        }
        status = ("-P", "-m", "ringhold", "status", "--endpoints", old.grpc)
        shown = old.release.python(*status, "-o", "table")
        assert f"versions: {version} on {old.name}; {__version__} on {new.name}" in shown.stdout, shown.stderr
        reported = json.loads(old.release.python(*status, "-o", "json").stdout)
        assert sorted(each["version"] for each in reported["nodes"]) == sorted([version, __version__])
