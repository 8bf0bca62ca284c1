"""The client and the commands of 0.3.0 with nodes at feature level 4, which answer in its terms."""

import pytest
from releases import level_4_program
from support.nodes import node_processes, running_nodes
from support.releases import FORMAT_4

from ringhold import Client
from ringhold.api.backup import BackupDestination, create_backup

LATER_INDEXES = {
    "position": {"fields": ["laps.0"]},
    "zone": {"fields": ["at:datetime:zone=Europe/Berlin"]},
    "size": {"fields": ["age"], "filter": {"laps": {"$size": 2}}},
}


@pytest.mark.long
def test_what_level_4_adds_breaks_no_program_of_0_3(tmp_path):
    """Its commands back up what it has declared. They refuse what only a later client can declare, and say why."""
    (node,) = nodes = node_processes(tmp_path / "cluster", 1, ["--partitions", "4"])
    place = str(tmp_path / "backups")

    def run(*arguments):
        ended = FORMAT_4.python("-P", *arguments)
        assert ended.returncode == 0, ended.stderr
        return ended.stdout

    def command(*words):
        return "-m", "ringhold", *words, "--endpoints", node.grpc

    with running_nodes(nodes), Client(node.grpc, timeout=60) as client:
        run(level_4_program.__file__, "declare", node.grpc)
        run(*command("backup", "create", place))

        assert client.rebuild_index("time").rules == 3
        run(*command("backup", "restore", place, "--overwrite", "--yes"))
        for name, definition in LATER_INDEXES.items():
            client.create_index(name, prefix="runner/", **definition)
        run(level_4_program.__file__, "use", node.grpc)
        assert {each.name for each in client.list_indexes() if each.rules == 3} == {"position", "time"}
        assert "Europe/Berlin" in run(*command("index", "list", "-o", "json"))

        client.drop_index("time")
        for name in LATER_INDEXES:
            refused = FORMAT_4.python("-P", *command("backup", "follow" if name == "zone" else "create", place))
            assert refused.returncode != 0
            assert f"index '{name}' has a definition that version 0.3.0" in " ".join(refused.stderr.split())
            if name == "zone":
                run(level_4_program.__file__, "begin_instants", node.grpc)
                create_backup(client, BackupDestination(place))
            client.drop_index(name)
