"""A compiled pattern has one meaning in a cluster: that of 0.4.0 with a warning, and from level 5 Python's."""

import json
import re

import pytest
from releases.test_page_tokens import upgrade
from support.nodes import node_processes, running_nodes
from support.releases import FORMAT_5

from ringhold import Client, RaiseFeatureLevel, Set

WORD = {"name": re.compile(r"^\w+$")}
KEYS = [b"%d" % each for each in range(8)]


def words(client, **options):
    return client.query(WORD, allow_scan=True, **options)


@pytest.mark.long
def test_a_pattern_warns_before_the_upgrade_and_its_token_survives(tmp_path):
    old, _ = nodes = node_processes(tmp_path, 2, ["--partitions", "2"])
    old.release = FORMAT_5
    with running_nodes(nodes):
        with Client([old.grpc], timeout=60) as client:
            client.batch([Set(key, json.dumps({"name": "Zoë" if int(key) % 2 else "Ann"})) for key in KEYS])
        with Client([old.grpc], timeout=60) as client:
            for delete in (words(client).delete, lambda: client.delete_range(prefix="", filter=WORD)):
                with pytest.raises(UserWarning, match="read as PCRE"):  # in tests, a warning is an error
                    delete()
            with pytest.warns(UserWarning, match="read as PCRE"):
                assert [each.key for each in words(client)] == KEYS[::2]
            page = words(client, limit=1)
            with pytest.warns(UserWarning, match="read as PCRE"):
                assert [each.key for each in page] == KEYS[:1]
            assert client.query({"name": re.compile("Z..$")}, allow_scan=True).count() == 4
            upgrade(old)
            client.admin.change(RaiseFeatureLevel())
        with Client([old.grpc], timeout=60) as client:
            assert [each.key for each in words(client, page_token=page.next_page_token)] == KEYS[1:]
            assert words(client).patch({"seen": True}) == len(KEYS)
