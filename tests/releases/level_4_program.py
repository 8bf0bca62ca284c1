"""A program for version 0.3.0 that meets what level 4 adds. Its arguments are a part, an endpoint and a folder."""

import sys
import time
from dataclasses import dataclass, field
from typing import ClassVar

import pytest

from ringhold import Client, Index, InvalidRequest, Unsupported
from ringhold.api import backup

RUNNERS = 40


@dataclass
class Runner:
    __indexes__: ClassVar = (
        Index("club", "club"),
        Index("city", "city"),
        Index("club_age", "club", "age"),
        Index("city_age", "city", "age"),
    )

    club: int
    city: int
    age: int
    rank: int = 7
    times: dict[str, int] = field(default_factory=dict)


def keys_of(results):
    return [each.key for each in results]


def by_tokens(query, size):
    found, token = [], None
    while True:
        page = query(limit=size, page_token=token)
        found += keys_of(page)
        if not (token := page.next_page_token):
            return found


def declare(client):
    """A number in a path is the name of a member."""
    runners = client.collection(Runner, prefix="runner/")
    runners.ensure_indexes()
    for number in range(RUNNERS):
        runners.set(f"{number:02}", Runner(number % 4, number % 5, 90 - number, times={"2024": number}))
    assert client.create_index("time", prefix="runner/", fields=["times.2024"]).rules == 2
    assert client.rebuild_index("time").rules == 2
    assert keys_of(client.find("time", 3)) == [b"runner/03"]


def use(client):
    runners = client.collection(Runner, prefix="runner/")
    runners.ensure_indexes()
    assert list(runners.check()) == []
    assert {each.rules for each in client.list_indexes()} == {2}
    client.create_index("time", prefix="runner/", fields=["times.2024"], rules=2)  # as a restore does
    client.rebuild_index("time")
    assert keys_of(client.find("time", 3)) == [b"runner/03"]

    either = {"$or": [{"club": 1}, {"city": 1}]}
    wanted = [b"%02d" % number for number in range(RUNNERS) if 1 in (number % 4, number % 5)]
    assert sorted(keys_of(runners.query(either, page_size=3))) == wanted
    assert sorted(by_tokens(lambda **page: runners.query(either, **page), 3)) == wanted
    assert by_tokens(lambda **page: runners.query(either, order_by="-age", **page), 3) == wanted
    assert by_tokens(lambda **page: runners.query(either, order_by="age", page_size=2, **page), 5) == wanted[::-1]
    assert runners.query(either).count() == runners.aggregate({}, filter=either).total.count == len(wanted)
    assert runners.patch_matches(either, {"rank": 1}) == len(wanted)
    many = {"club": {"$in": list(range(1, 300))}}
    in_clubs = [b"%02d" % number for number in range(RUNNERS) if number % 4]
    assert by_tokens(lambda **page: runners.query(many, order_by="-age", **page), 7) == in_clubs

    # A sort would put this record first, although its object has the highest rank.
    client.set("runner/without", '{"club": 1, "city": 1, "age": 1}')
    with pytest.raises(InvalidRequest) as refused:
        list(runners.query({"club": 1}, order_by="rank"))
    assert refused.value.reason == "INDEX_NEEDED"


def begin_instants(client):
    """A cluster keeps four instants and four journals, so the refused ones must not stay."""
    for _ in range(5):
        with pytest.raises(Unsupported, match="upgrade this client"):
            client.admin.backups.begin(begins_journal=True)


def restore_after_a_pause(client):
    """As the command does, which waits for a confirmation between its plan and the restore."""
    plan = backup.plan_restore(client, backup.BackupDestination(sys.argv[3]), backup.RestoreOptions(overwrite=True))
    client.set("planned", "")
    while not client.exists("confirmed"):
        time.sleep(0.05)
    backup.run_restore(client, plan)


if __name__ == "__main__":
    with Client([sys.argv[2]], timeout=60) as connected:
        parts = declare, use, begin_instants, restore_after_a_pause
        {each.__name__: each for each in parts}[sys.argv[1]](connected)
