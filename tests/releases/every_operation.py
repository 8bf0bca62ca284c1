"""Tries each operation that the imported `ringhold` has, and checks its effect.

`python every_operation.py ENDPOINT` prints the outcomes as JSON. It also runs with the libraries of the releases, so it
uses only public names.
"""

import asyncio
import json
import sys
from dataclasses import dataclass
from datetime import date

import ringhold as r

WORKS = "works"
VALUE = b'{"n":1}'


@dataclass
class Thing:
    n: int


def keys(matches):
    return [each.key.decode() for each in matches]


def raises(kind, function, *arguments, **options):
    try:
        function(*arguments, **options)
    except kind:
        return True
    return False


def batch(client, *operations):
    try:
        results = client.batch(operations)
    except r.RingholdError as error:
        results = getattr(error, "results", [error])
    for each in results:
        if isinstance(each, Exception):
            raise each
    return results


def resolved(client, key):
    anchor = client.admin.topology().partitions[client.admin.explain(key).partition].log_time_ms
    client.set(key, "new", request_id=key.encode()[-16:], anchor=anchor)
    return "APPLIED" in repr(client.resolve(request_id=key.encode()[-16:], anchor=anchor, key=key))


def watched(client, key, **selection):
    with client.watch(**selection or {"key": key}) as watch:
        client.set(key, "new", {key: "x"})
        return next(iter(watch)).key == key.encode()


def locked(client, key):
    with client.lock(f"{key}/lock"):
        return client.lock(f"{key}/lock").holder() is not None


def elected(client, key):
    election = client.election(f"{key}/election")
    election.campaign("me")
    leader = election.leader()
    election.resign()
    return leader is not None


def side_by_side(key, **options):
    """So many calls share batches."""

    async def write():
        async with r.AsyncClient(sys.argv[1]) as client:
            await client.get(key)
            return await asyncio.gather(*(client.set(f"{key}/{number}", "", **options) for number in range(40)))

    return all(asyncio.run(write()))


def with_role(client, role):
    client.admin.change_access(role)
    roles = client.admin.list_access().roles
    client.admin.change_access(r.DeleteRole(role.name))
    return role in roles


def with_user(client, _key):
    with r.Client(sys.argv[1], token=client.admin.create_user("root", roles=["admin"])) as root:
        root.admin.create_token("root")
        seen = root.whoami().user, len(root.admin.list_access().tokens)
        root.admin.change_access(r.DeleteAllUsers())
    return seen == ("root", 2)


def declared(client, key, **options):
    name = f"{key}.declared"
    client.create_index(name, prefix=key, fields=["n"], **options)
    is_served = keys(client.find(name, 1)) == [key] and name in [each.name for each in client.list_indexes()]
    is_unique = raises(r.DuplicateValue, client.set, f"{key}/twin", VALUE)
    client.drop_index(name)
    return is_served and is_unique == bool(options)


def in_instant(client, key):
    backups = client.admin.backups
    instant = backups.begin().instant
    page = backups.read(instant, client.admin.explain(key).partition, prefix=key.encode())
    backups.end(instant)
    return page.keys == [key.encode()]


def spread(key):
    return [f"{key}/{number}" for number in range(20)]


OPERATIONS = {
    "get": lambda c, k: c.get(k).value == VALUE and raises(r.KeyNotFound, c.get, "absent"),
    "stale": lambda c, k: c.get(k, consistency="stale").value == VALUE,
    "set": lambda c, k: c.set(k, "new") == c.get(k).version,
    "delete": lambda c, k: c.delete(k) and raises(r.KeyNotFound, c.get, k),
    "find": lambda c, k: keys(c.find(k, "x")) == keys(c.find(k, start="w", end="y", descending=True)) == [k],
    "pages": lambda c, k: c.set(k + "2", "", {k: "xx"}) and keys(c.find(k, prefix="x", page_size=1)) == [k, k + "2"],
    "batch": lambda c, k: batch(c, r.Get(k), r.Set(k + "2", ""), r.Delete(k + "3"))[0].value == VALUE,
    "braces": lambda c, k: all(batch(c, *(r.Set("{tag}" + each, "") for each in spread(k)))),
    "async": lambda _, k: side_by_side(k),
    "resolve": resolved,
    "status": lambda c, _: c.admin.status().cluster_id == c.admin.topology().cluster_id,
    "plan": lambda c, _: len(c.admin.plan(add=1).loads) == 2,
    "cordon": lambda c, _: c.admin.cordon("node-1").epoch < c.admin.uncordon("node-1").epoch,
    "decommission": lambda c, _: raises(r.ChangeRefused, c.admin.decommission, "node-1"),
    "remove": lambda c, _: raises(r.ChangeRefused, c.admin.remove_node, "node-1"),
    "factor": lambda c, _: c.admin.set_replication_factor(3).epoch,
    "if_absent": lambda c, k: raises(r.ConditionNotMet, c.set, k, "new", if_absent=True),
    "if_present": lambda c, k: raises(r.ConditionNotMet, c.set, k + "2", "new", if_present=True),
    "if_version": lambda c, k: raises(r.ConditionNotMet, c.delete, k, if_version=10**9),
    "ttl": lambda c, k: c.set(k, "new", ttl=999) and c.get(k).ttl_s,
    "previous": lambda c, k: c.set(k, "new", return_previous=True).previous.value == VALUE,
    "deleted": lambda c, k: c.delete(k, return_previous=True).previous.value == VALUE,
    "batch_ttl": lambda c, k: (
        batch(c, r.Set(k, ""), *(r.Set(x, "", ttl=999) for x in spread(k))) and c.get(k + "/0").ttl_s
    ),
    "batch_increment": lambda c, k: batch(c, r.Increment(k + "2", 5)) == [5],
    "async_ttl": lambda c, k: side_by_side(k, ttl=999) and c.get(k + "/39").ttl_s,
    "exists": lambda c, k: c.exists(k) and not c.exists("absent"),
    "get_many": lambda c, k: len(c.get_many([k])) == 1,
    "typed": lambda c, k: c.set(k, "", {k: 10}) and keys(c.find(k, start=9, end=11)) == [k],
    "where": lambda c, k: keys(c.find(k, "x", where={k: "y"})) == [],
    "count_matches": lambda c, k: c.count_matches(k, "x") == 1,
    "scan": lambda c, k: keys(c.scan(prefix=k)) == [k],
    "count": lambda c, k: c.count(prefix=k) == 1,
    "indexes": lambda c, k: k in c.index_sizes(),
    "increment": lambda c, k: c.increment(k + "2", 5) == 5,
    "touch": lambda c, k: c.touch(k, 999) and c.get(k).ttl_s,
    "delete_range": lambda c, k: c.delete_range(prefix=k) == 1,
    "transact": lambda c, k: not c.transact().when(r.Compare(k, value="no")).then(r.Delete(k)).commit().succeeded,
    "watch": watched,
    "watch_index": lambda c, k: watched(c, k, index=(k, "x")),
    "lock": locked,
    "election": elected,
    "counter": lambda c, k: c.counter(k + "2").add(2) == 2,
    "rate_limiter": lambda c, k: [c.rate_limiter(k + "2", 1, 999).acquire(0) for _ in "12"] == [True, False],
    "views": lambda c, k: c.namespace("").with_codec("json").get(k).value == c.mapping(codec="json")[k],
    "recommission": lambda c, _: c.admin.recommission("node-1").epoch,
    "role": lambda c, _: with_role(c, r.Role("some", (r.Grant(r.Right.READ, b"a/"),))),
    "user": with_user,
    "keep_ttl": lambda c, k: c.set(k, VALUE, ttl=999) and c.set(k, "new", keep_ttl=True) and c.get(k).ttl_s,
    "increment_ttl": lambda c, k: c.increment(k + "2", ttl=999) and c.get(k + "2").ttl_s,
    "update": lambda c, k: c.update(k, lambda _: b"new") and c.get(k).value == b"new",
    "patch": lambda c, k: c.patch(k, add={"n": 1}) and json.loads(c.get(k).value) == {"n": 2},
    "batch_patch": lambda c, k: batch(c, r.Patch(k, {"n": 2})) and json.loads(c.get(k).value) == {"n": 2},
    "transact_patch": lambda c, k: c.transact().then(r.Patch(k, {"n": 2})).commit() and c.get(k).value != VALUE,
    "compare_field": lambda c, k: not c.transact().when(r.CompareField(k, "n", ">", 1)).commit().succeeded,
    "over_partitions": lambda c, k: c.transact().then(*(r.Set(each, "") for each in spread(k))).commit().succeeded,
    "consistent": lambda c, k: c.get_many([k, *spread(k)], atomic=True),
    "transaction": lambda c, k: [c.transaction(lambda t: t.set(k, t.get(k).value * 2))] and c.get(k).value == VALUE * 2,
    "any_of": lambda c, k: keys(c.find(k, r.AnyOf("x", "y"))) == [k],
    "where_any_of": lambda c, k: keys(c.find(k, "x", where={k: r.AnyOf("y", "z")})) == [],
    "hash_tag": lambda c, k: c.set("{t}" + k, "", {k: "t"}) and keys(c.find(k, "t", hash_tag="t")) == ["{t}" + k],
    "fields": lambda c, k: [each.record.value for each in c.find(k, "x", fields=["other"])] == [b"{}"],
    "count_by_value": lambda c, k: list(dict(c.count_by_value(k)).values()) == [1],
    "explain_query": lambda c, k: c.explain_query(k, "x").partitions,
    "delete_matches": lambda c, k: c.delete_matches(k, "x") == 1,
    "declared": declared,
    "unique": lambda c, k: declared(c, k, unique=True),
    "collection": lambda c, k: c.collection(Thing, prefix="").get(k).value == Thing(1),
    "activity": lambda c, _: len(c.admin.activity().nodes) == 1,
    "raise_level": lambda c, _: c.admin.change(r.RaiseFeatureLevel(), dry_run=True).feature_level >= 2,
    "right": lambda c, _: with_role(c, r.Role("some", (r.Grant(r.Right.BACKUP),))),
    "limits": lambda c, _: with_role(c, r.Role("some", (), 100)),
    "backup": in_instant,
    "filtered_find": lambda c, k: keys(c.find(k, "x", filter={"n": 2})) == [],
    "filtered_scan": lambda c, k: list(c.scan(prefix=k, filter={"n": 2})) == [],
    "filtered_count": lambda c, k: c.count(prefix=k, filter={"n": 2}) == 0,
    "filtered_range": lambda c, k: c.delete_range(prefix=k, filter={"n": 2}) == 0,
    "filtered_matches": lambda c, k: c.delete_matches(k, "x", filter={"n": 2}) == 0,
    "filtered_index": lambda c, k: c.delete_matches(k, whole_index=True, filter={"n": 2}) == 0,
    "compare_day": lambda c, k: not c.transact().when(r.CompareField(k, "n", ">", date.min)).commit().succeeded,
    "rules": lambda c, k: c.create_index(k + "2", prefix=k, fields=["n"], rules=2).rules == 2,
    "rebuild": lambda c, k: c.create_index(k + "2", prefix=k, fields=["n"]) and c.rebuild_index(k + "2").rules == 2,
    "cancel": lambda c, k: c.create_index(k + "2", prefix=k, fields=["n"]) and not c.cancel_rebuild(k + "2"),
}
"""Each operation gets a client and the key of a record with VALUE. That has the entry "x" in an index of this name."""


def outcome_of(client, key, operation):
    client.set(key, VALUE, {key: "x"})
    try:
        return WORKS if operation(client, key) else "wrong result"
    except r.RingholdError as error:
        return f"{type(error).__name__}: {error}" if client.get(key).value == VALUE else f"changed, despite {error}"


if __name__ == "__main__":
    with r.Client(sys.argv[1], timeout=60) as shared:
        print(json.dumps({name: outcome_of(shared, f"op-{name}-", each) for name, each in OPERATIONS.items()}))
