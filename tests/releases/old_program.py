"""Runs with the client of an earlier release. It writes to a cluster, and kills nodes at the right moment.

    python old_program.py STAGE ENDPOINTS NOTES_FILE PID...

The notes, a JSON file, say what the cluster has acknowledged. Bytes are in hexadecimal.
"""

import datetime
import hashlib
import json
import os
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

import ringhold
from ringhold import Client, Delete, RingholdError, Set

IS_FORMAT_1 = not hasattr(Client, "touch")
HAS_DECLARED_INDEXES = hasattr(Client, "create_index")
TTL_S = 30 * 24 * 3600
CONTESTED = [f"contested/{number}" for number in range(24)]
COUNTERS = {
    way: [b"once/%s/%d" % (way.encode(), number) for number in range(4)]
    for way in ("stub", "client", "batch", "transaction")
}


def fill(client, notes):
    """Records of every kind. One partition gets far more revisions than the others."""
    keys = [
        b"\x00",
        b"\xff" * 9,
        b"a\x00\x01b",
        "Zürich".encode(),
        b"{}",
        b"{open",
        b"}{",
        b"\x00{\xff}\x00",
        b"k" * 4096,
    ]
    keys += [b"cart/{%s}/%d" % (name, number) for name in (b"ann", b"bob", b"eve") for number in range(8)]
    keys += [b"user/%d" % number for number in range(20)]
    tags = [b"b", b"a\x00", b"\xff", b""]
    write_all(client, [Set(key, b"first", {"old": b"gone"}) for key in keys])
    write_all(client, [Set(key, key[:20] * n, {"tag": tags, "n\x00ä": b"%d" % (n % 3)}) for n, key in enumerate(keys)])
    client.set("large", bytes(range(256)) * 4096, {"wide": b"w" * 1024})
    client.set("many entries", "", {f"index{number}": "x" for number in range(32)})
    write_all(client, [Set("{hot}/deleted", "x") for _ in range(300)])
    deleted = [b"{hot}/deleted", b"cart/{ann}/3", b"user/7"]
    notes["deleted"] = {key.hex(): client.delete(key) for key in deleted}
    write_all(client, [Set(key, "before") for key in CONTESTED])
    keys += [b"large", b"many entries", *(key.encode() for key in CONTESTED)]
    if not IS_FORMAT_1:
        client.set("session", "expires", {"tag": "b"}, ttl=TTL_S)
        client.set("typed", "", {"typed": [True, -7, 2.5, datetime.date(2020, 2, 29)]})
        client.increment("counter", 41)
        keys += [b"session", b"typed", b"counter"]
    if HAS_DECLARED_INDEXES:
        keys += fill_declared_indexes(client, notes)
    note_records(client, [key for key in keys if key not in deleted], notes)


def fill_declared_indexes(client, notes):
    """The kinds of index that the release has, a patch, and a transaction over partitions. Returns the keys."""
    members = [b"member/%d" % number for number in range(6)]
    for number, key in enumerate(members):
        client.set(key, json.dumps({"email": f"m{number}", "tags": ["a", "b"], "age": number}))
    client.create_index("by_email", prefix="member/", fields=["email"], unique=True)
    client.create_index("by_tag", prefix="member/", fields=["tags", "age"])
    client.transact().then(*(ringhold.Patch(key, {"age": 50}) for key in members[:4])).commit()
    notes["declared"] = ["by_email", "by_tag"]
    level = client.admin.status().feature_level
    if level >= 3:
        client.create_index("adults", prefix="member/", fields=["email"], filter={"age": {"$gte": 18}})
        client.rebuild_index("by_tag")
        client.admin.set_quota("member/", 1_000_000)
        notes["declared"].append("adults")
    if level >= 4:
        client.create_index("second_tag", prefix="member/", fields=["tags.1"])
        notes["declared"].append("second_tag")
    return members


def admin_of(client):
    """The first releases have these methods on the client itself."""
    return getattr(client, "admin", client)


def write_all(client, operations):
    results = client.batch(operations)
    assert all(isinstance(result, int) for result in results), results


def note_records(client, keys, notes):
    for key in keys:
        record = client.get(key)
        notes["records"][key.hex()] = {
            "value": hashlib.sha256(record.value).hexdigest(),
            "version": record.version,
            "create_version": record.create_version,
            "indexes": {name: [value.hex() for value in values] for name, values in record.indexes.items()},
            "has_ttl": getattr(record, "ttl_s", None) is not None,
        }


def wait_until(condition, what):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, f"not within a minute: {what}"
        time.sleep(0.1)


def depose(client, followers):
    """Leave entries in the logs of node-1 that its `followers` never get."""
    wait_until(lambda: any(admin_of(client).explain(key).leader == "node-1" for key in CONTESTED), "node-1 leads")
    write_all(client, [Delete(f"absent/{number}") for number in range(24)])  # the client learns leaders and anchors
    for pid in followers:
        os.kill(pid, signal.SIGSTOP)

    def write(key):
        try:
            client.set(key, "deposed", {"tag": "deposed"}, **{"timeout_s" if IS_FORMAT_1 else "timeout": 1.0})
        except RingholdError:
            return
        raise AssertionError("a write was acknowledged without a majority")

    with ThreadPoolExecutor(len(CONTESTED)) as threads:
        list(threads.map(write, CONTESTED))


def finish(client, notes, pids):
    """Acknowledged writes, and the end of all nodes before their followers have applied them."""
    if not IS_FORMAT_1:
        root = admin_of(client).create_user("root", roles=["admin"])
        client = Client(sys.argv[2].split(","), token=root)
        admin_of(client).change_access(ringhold.Role("shop", (ringhold.Grant(ringhold.Right.READ, b"user/"),)))
        notes["tokens"] = {"root": root, "shop": admin_of(client).create_user("shop", roles=["shop"])}
    if HAS_DECLARED_INDEXES:  # two records swap their unique values
        swap = [ringhold.Patch("member/0", {"email": "m1"}), ringhold.Patch("member/1", {"email": "m0"})]
        client.transact().then(*swap).commit()
        note_records(client, [b"member/0", b"member/1"], notes)
    if HAS_DECLARED_INDEXES and client.admin.status().feature_level >= 6:
        notes["numbers"] = increment_with_ids(client, sys.argv[2].split(",")[0], root)
        note_records(client, [key for keys in COUNTERS.values() for key in keys], notes)
    client.set("repeated", "once", request_id=b"request", anchor=1)
    note_records(client, [b"repeated"], notes)
    changed = [b"tail/{%d}/new" % number for number in range(12)] + [key.encode() for key in CONTESTED[:4]]
    deleted = [b"cart/{bob}/1", b"user/8"]
    versions = client.batch([*(Set(key, "tail", {"tag": "tail"}) for key in changed), *map(Delete, deleted)])
    for pid in pids:
        os.kill(pid, signal.SIGKILL)
    assert all(isinstance(version, int) for version in versions), versions
    for key, version in zip(changed, versions, strict=False):
        notes["records"][key.hex()] = {
            "value": hashlib.sha256(b"tail").hexdigest(),
            "version": version,
            "create_version": notes["records"].get(key.hex(), {}).get("create_version", version),
            "indexes": {"tag": [b"tail".hex()]},
            "has_ttl": False,
        }
    for key, version in zip(deleted, versions[len(changed) :], strict=True):
        del notes["records"][key.hex()]
        notes["deleted"][key.hex()] = version


def increment_with_ids(client, endpoint, token):
    """Increment COUNTERS under IDs without anchors, and return the numbers. A later release repeats these calls."""
    from ringhold.api.proto.ringhold.v1 import kv_pb2, kv_pb2_grpc

    options = {"metadata": [("authorization", f"Bearer {token}")], "timeout": 60}
    with grpc.insecure_channel(endpoint, [("grpc.enable_http_proxy", 0)]) as channel:
        requests = [kv_pb2.IncrementRequest(key=key, delta=1, request_id=key) for key in COUNTERS["stub"]]
        numbers = [kv_pb2_grpc.KVStub(channel).Increment(each, **options).number for each in requests]
    numbers += [client.increment(key, request_id=key) for key in COUNTERS["client"]]
    numbers += client.batch([ringhold.Increment(key) for key in COUNTERS["batch"]], request_id=b"batch")
    transaction = client.transact().then(*map(ringhold.Increment, COUNTERS["transaction"]))
    return [*numbers, *transaction.commit(request_id=b"transaction").results]


def plan(client, notes):
    """Note a node that would get a replica of node-1. Which one depends on the random ids of the nodes."""
    moves = client.plan(decommission="node-1", timeout_s=60).moves
    notes["target"] = next(name for move in moves if move.partition is not None for name in move.adding)


def decommission(client):
    """Start moves that can't end. The node that answers `status` may learn of them a moment later."""
    client.decommission("node-1", timeout_s=60)
    wait_until(lambda: client.status(timeout_s=60).moves, "replicas are moving")


def main():
    stage, endpoints, notes_file, *pids = sys.argv[1:]
    path = Path(notes_file)
    notes = json.loads(path.read_text()) if path.exists() else {"records": {}}
    with Client(endpoints.split(",")) as client:
        if stage == "fill":
            fill(client, notes)
        elif stage == "depose":
            depose(client, [int(pid) for pid in pids])
        elif stage == "finish":
            finish(client, notes, [int(pid) for pid in pids])
        elif stage == "plan":
            plan(client, notes)
        elif stage == "decommission":
            decommission(client)
        else:
            before = dict(notes["records"])
            note_records(client, [bytes.fromhex(key) for key in before], notes)
            assert notes["records"] == before
    path.write_text(json.dumps(notes, indent=0, sort_keys=True))


if __name__ == "__main__":
    main()
