"""Programs of 0.2.0 and of this version share the indexes of one model through an upgrade (P14)."""

import pytest
from pydantic import BaseModel
from support.nodes import node_processes, run_ringhold, running_nodes
from support.releases import RELEASE_0_2

from ringhold import Client, Conflict, Index

pytestmark = pytest.mark.exhaustive

PROGRAM = """
import sys
from pydantic import BaseModel
from ringhold import Client, Index

class Song(BaseModel):
    __indexes__ = (Index("by_genre", "genre"),)
    genre: int = 1

with Client([sys.argv[1]], timeout=60) as client:
    client.create_index("odd", prefix="song/", fields=["$.a"])
    songs = client.collection(Song, prefix="song/")
    songs.ensure_indexes()
    songs.put("new", Song())
    for key, value in {"lacking": "{}", "text": '{"genre": "1"}', "nan": '{"genre": 1, "x": NaN}', "cut": "{"}.items():
        client.set("song/" + key, value)
    assert [each.key for each in songs.find("by_genre", 1)] == [b"new"]
"""


class Song(BaseModel):
    __indexes__ = (Index("by_genre", "genre"),)
    genre: int = 1


def test_an_index_keeps_its_rules_until_it_is_rebuilt(tmp_path):
    """Also in a backup. Below feature level 3 a collection declares what 0.2.0 does."""
    (node,) = nodes = node_processes(tmp_path, 1, ["--partitions", "4"])
    node.release = RELEASE_0_2

    def run_old_program():
        ended = RELEASE_0_2.python("-c", PROGRAM, node.grpc)
        assert ended.returncode == 0, ended.stderr

    def command(*words):
        ended = run_ringhold(*words, "--endpoints", node.grpc)
        assert ended.returncode == 0, ended.stdout + ended.stderr

    with running_nodes(nodes), Client([node.grpc], timeout=60) as client:
        songs = client.collection(Song, prefix="song/")
        songs.ensure_indexes()
        run_old_program()

        assert node.terminate() == 0
        node.release = None
        node.start()
        node.wait_until_ready()
        command("scrub")
        client.drop_index("by_genre")
        with pytest.raises(Conflict, match="would miss records"):
            songs.ensure_indexes()
        songs.ensure_indexes(check_records=False)

        command("cluster", "upgrade")
        run_old_program()
        client.create_index("other", prefix="other/", fields=["a:default=1"])
        command("backup", "create", str(tmp_path / "backups"))
        client.delete_range(whole_cluster=True)
        for each in client.list_indexes():
            client.drop_index(each.name)
        command("backup", "restore", str(tmp_path / "backups"))
        restored = [(*each.fields, each.rules) for each in client.list_indexes()]
        assert restored == [("genre", 1), ("$.a", 1), ("a:default=1", 2)]

        with pytest.raises(Conflict, match="would miss records"):
            songs.ensure_indexes()
        client.delete("song/cut")
        assert [(*each.fields, each.rules) for each in songs.rebuild_indexes()] == [("genre:number:default=1", 2)]
        songs.ensure_indexes()
        assert [each.key for each in songs.find("by_genre", 1)] == [b"lacking", b"nan", b"new", b"text"]
