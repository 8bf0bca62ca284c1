"""One damaged row must not cost all records of a partition that has no other copy."""

import pytest
from support.stopped_nodes import change, write_to

from ringhold import DataLoss
from ringhold.node.cli.app import main
from ringhold.node.state.storage import keyspace
from ringhold.testing import LocalCluster

pytestmark = pytest.mark.exhaustive

GROUP = 1


def test_the_records_of_an_only_copy_outlive_its_vote(tmp_path, capsys):
    with LocalCluster(settings={"partitions": 1}, parent_dir=tmp_path) as cluster:
        with cluster.client() as client:
            client.set("plain", b"\xff\x00", indexes={"city": "Oslo"})
            client.set("expiring", "b", ttl=600)
            client.set("damaged", "c")
            client.set("last", "its sync makes the rows before it durable")
        [folder] = tmp_path.glob("*/node-1")
        cluster.kill("node-1")
        change(folder, "sqlite", keyspace.vote_key(GROUP), b"rot")
        change(folder, "sqlite", keyspace.row_key(GROUP, b"damaged"), b"rot")
        for _ in range(2):
            cluster.restart()
            with cluster.client() as client, pytest.raises(DataLoss):
                client.get("plain")
        cluster.kill("node-1")

        assert main(["recover", "--data-dir", str(folder)]) == 1
        assert "partition 0" in capsys.readouterr().err
        assert main(["recover", "--restart-empty", "--data-dir", str(folder)]) == 2
        assert "salvage" in capsys.readouterr().out
        assert main(["recover", "salvage", "--data-dir", str(folder), "--partition", "1"]) == 2
        assert main(["recover", "salvage", "--data-dir", str(folder), "--partition", "0"]) == 1
        printed = capsys.readouterr()
        assert "the record of b'damaged' is damaged" in printed.err
        assert "only a part" not in printed.err
        assert printed.out.count('"expires_at"') == 1
        with write_to(folder / "engine", "sqlite") as (_, batch):
            batch.delete(keyspace.row_key(GROUP, b"damaged"))
        assert main(["recover", "salvage", "--data-dir", str(folder), "--partition", "0"]) == 1
        assert "only a part" in capsys.readouterr().err
        saved = tmp_path / "saved.jsonl"
        saved.write_text(printed.out)
        assert main(["recover", "--unsafe", "--yes", "--restart-empty", "--data-dir", str(folder)]) == 0
        cluster.restart()
        assert main(["import", str(saved), "--endpoints", cluster.endpoints[0]]) == 0
        with cluster.client() as client:
            assert [client.get(each.key).value for each in client.find("city", "Oslo")] == [b"\xff\x00"]
            assert 500 < client.get("expiring").ttl_s <= 600
