"""A compiled pattern has one meaning in a cluster: that of 0.4.0 with a warning, and from level 5 Python's."""

import json
import re
from dataclasses import dataclass

import pytest
from releases.test_page_tokens import upgrade
from support.nodes import node_processes, running_nodes
from support.releases import RELEASE_0_4

from ringhold import Client, RaiseFeatureLevel, Set, Unsupported

pytestmark = pytest.mark.exhaustive

WORD = {"name": re.compile(r"^\w+$")}
KEYS = [b"%d" % each for each in range(8)]


@dataclass
class Person:
    name: str
    visits: int = 1


def visits(query):
    return query.aggregate({"visits": {"$sum": "visits"}})["visits"]


def check_collection(client):
    """At any level it finds what Python finds, without a warning. Returns the token after the first match."""
    people = client.collection(Person, prefix="")
    assert len(list(people.scan(filter=WORD))) == words(people).count() == len(KEYS)
    assert visits(words(people)) == len(KEYS)
    others = people.query({"name": {"$not": WORD["name"]}}, allow_scan=True)
    assert not visits(others)
    assert others.count() == others.delete() == 0
    page = words(people, limit=1)
    assert len(list(page)) == 1
    return page.next_page_token


def words(client, **options):
    return client.query(WORD, allow_scan=True, **options)


def test_a_pattern_warns_before_the_upgrade_and_its_token_survives(tmp_path):
    old, _ = nodes = node_processes(tmp_path, 2, ["--partitions", "2"])
    old.release = RELEASE_0_4
    with running_nodes(nodes):
        with Client([old.grpc], timeout=60) as client:
            client.batch(
                [Set(key, json.dumps({"name": "Zoë" if int(key) % 2 else "Ann", "visits": 1})) for key in KEYS]
            )
        with Client([old.grpc], timeout=60) as client:
            for delete in (words(client).delete, lambda: client.delete_range(whole_cluster=True, filter=WORD)):
                with pytest.raises(Unsupported, match="a compiled pattern"):
                    delete()
            assert client.query({"name": re.compile("Z..$")}, allow_scan=True).count() == 4
            token = check_collection(client)
            upgrade(old)
            client.admin.change(RaiseFeatureLevel())
        with Client([old.grpc], timeout=60) as client:
            assert len(list(words(client.collection(Person, prefix=""), page_token=token))) == len(KEYS) - 1
            check_collection(client)
            assert words(client).patch({"seen": True}) == len(KEYS)
