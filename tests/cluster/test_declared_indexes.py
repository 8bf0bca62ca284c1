"""Declared indexes through the client."""

import pytest

from ringhold import ChangeRefused, Client, Conflict, InvalidRequest, Set


def test_an_index_is_built_maintained_and_dropped(shared_three):
    """A build reports bad records, succeeds once they are corrected, and leaves nothing behind when it is dropped."""
    with Client([node.grpc for node in shared_three], timeout=30) as client:
        view = client.namespace("declared/")
        client.batch([Set(f"declared/{n}", b'{"tags": ["t%d"]}' % (n % 2)) for n in range(300)])
        view.set("bad", b'{"tags": {}}', indexes={"declared_taken": "x"})
        with pytest.raises(ChangeRefused, match="explicit"):
            view.create_index("declared_taken", fields=["tags"])
        with pytest.raises(Conflict, match="declared/bad"):
            view.create_index("declared_tag", fields=["tags"])
        view.set("bad", b'{"tags": "t1"}')
        assert view.create_index("declared_tag", fields=["tags"]).state == "READY"
        assert len(list(client.find("declared_tag", "t1"))) == 151
        assert not view.get("1").indexes
        with pytest.raises(InvalidRequest, match="'declared_tag', field 'tags'"):
            view.set("1", b'{"tags": {}}')
        assert view.drop_index("declared_tag")
        assert view.index_definitions() == []
        assert list(client.find("declared_tag", "t1")) == []
