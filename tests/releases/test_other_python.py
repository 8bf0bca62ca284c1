"""Replicas store the same on every Python. `make test-other-python` names the second one in REPLAY_PYTHON.

Without it, the second interpreter differs only in its hash seed, locale and limits, and in having no database of zones.
"""

import json
import os
import pickle
import subprocess
import sys
import unicodedata
from contextlib import suppress
from pathlib import Path

import pytest
from model.cluster import client_of
from model.runs import run_seed
from releases.log_replay import replay
from simulation.world.loop import simulate
from support.simulated_cluster import cluster
from support.virtual_time import virtual_time

import ringhold
from ringhold import InvalidRequest, Unsupported
from ringhold.api.proto.ringhold.v1.auth_pb2 import ChangeAccessRequest
from ringhold.api.proto.ringhold.v1.backups_pb2 import RecordBackupRequest, RecordPointRequest
from ringhold.node.state.statemachine.records import RecordStateMachine
from ringhold.node.state.statemachine.topology import TopologyStateMachine
from ringhold.ring.feature_levels import PLAIN_TEXT_LEVEL
from ringhold.ring.node import is_plain_text
from ringhold.ring.topology import SYSTEM_GROUP

pytestmark = [
    pytest.mark.long,
    pytest.mark.filterwarnings(
        "ignore:numbers are stored as text", "ignore:.*sampled record", "ignore:.*got no entries"
    ),
]

RECENT = "\u20c1\ua7ce\ua7f1\U00011de1\u1acf\u0378"
"""A sign, a capital, a letter that decomposes, a digit and a mark of Unicode 17, and an unassigned code point."""

TEXTS = [RECENT, *RECENT, "Straße", "\u0661\u0662", "1_000", " 1e3 ", "9" * 700, "2026-W05-6", "20260131", "2026-01-31"]
TEXTS += [
    "2026-03-29T02:30",
    "2026-01-31T24:00Z",
    "2026-01-31T12:00:00.1234567Z",
    "2026-01-31T12:00+01:00:30",
    "0" * 32,
]
FIELDS = [
    "v",
    "v:caseless",
    "v:number",
    "v:date",
    "v:uuid",
    "v:datetime:zone=Europe/Paris",
    f"{RECENT}:was=v",
    "v:words",
]
MODEL_SEEDS = (1, 2, 3)


async def store_unusual_texts() -> None:
    async with client_of() as client:
        for number, field in enumerate(FIELDS):
            await client.create_index(f"i{number}", fields=[field], prefix=f"{number}/", unique=number == 1)
        since = {"v": {"$gt": {"$date": "2026-01-01T00:00", "$zone": "Asia/Tokyo"}}}
        await client.create_index("partial", fields=["v"], prefix="5/", filter=since)
        async with await client.watch():
            for number in range(len(FIELDS)):
                for text in TEXTS:
                    with suppress(InvalidRequest):  # the log has the refusal too
                        await client.set(f"{number}/{text}", json.dumps({"v": text}, ensure_ascii=False))
        for text in TEXTS:
            await client.set("counter", text)
            with suppress(ringhold.Conflict):
                await client.increment("counter")


def unusual_changes(node) -> list[tuple]:
    """Each handler that stores a free text, with a request."""
    root = {"put_user": {"name": "root", "roles": ["admin"]}}
    token = {"put_token": {"sha256": bytes(32), "user": "root", "description": RECENT}}
    return [
        (node.administration.access_commands.change_access, ChangeAccessRequest(operations=[root, token])),
        (node.backups.record, RecordBackupRequest(name=RECENT, completed_at_ms=1)),
        (node.backups.record_point, RecordPointRequest(slot=RECENT, created_ms=1, journal=bytes(32))),
    ]


async def store_unusual_names() -> None:
    async with cluster(1) as made:
        for handler, request in unusual_changes(made.node(0)):
            await handler(request, 10**9)


def logs_of(run) -> list[tuple]:
    """The arguments of `replay` for each group of the cluster in `run`."""
    logs = {}

    def recording(apply):
        def recorded(machine, index, entry, staged):
            group = getattr(machine, "_group", SYSTEM_GROUP)
            if group not in logs:
                topology = machine.topology.to_json() if group == SYSTEM_GROUP else b""
                logs[group] = machine.state.SerializeToString(), topology, {}
            logs[group][2][index] = entry.SerializeToString()
            return apply(machine, index, entry, staged)

        return recorded

    with pytest.MonkeyPatch.context() as patch:
        for kind in (RecordStateMachine, TopologyStateMachine):
            patch.setattr(kind, "apply", recording(kind.apply))
        run()
    return [(group, state, topology, list(entries.values())) for group, (state, topology, entries) in logs.items()]


def test_another_interpreter_replays_the_logs_alike(tmp_path: Path) -> None:
    """The logs have unusual texts in every place that interprets one, and the random calls of the model test."""
    logs = logs_of(lambda: simulate(store_unusual_names())) + logs_of(lambda: simulate(store_unusual_texts()))
    for seed in MODEL_SEEDS:
        logs += logs_of(lambda seed=seed: run_seed(seed))
    expected = [replay(*log) for log in logs]
    system = next(each for log, each in zip(logs, expected, strict=True) if log[0] == SYSTEM_GROUP)
    assert b"".join(system["rows"].values()).count(RECENT.encode()) == 3  # a token, a backup and a slot
    assert sum(bool(additions) for each in expected for additions in each["derived"]) >= len(FIELDS) * len(TEXTS)

    (tmp_path / "logs").write_bytes(pickle.dumps(logs))
    (tmp_path / "ringhold").symlink_to(Path(ringhold.__file__).parent)  # both run the same code
    (tmp_path / "tzdata.py").write_text("")  # hides the package
    settings = {"PYTHONHASHSEED": "1", "PYTHONTZPATH": "", "PYTHONINTMAXSTRDIGITS": "640", "LC_ALL": "C", "TZ": "XYZ-5"}
    subprocess.run(
        [os.environ.get("REPLAY_PYTHON", sys.executable), "-m", "releases.log_replay", "logs", "result"],
        env=os.environ | settings | {"PYTHONPATH": str(Path(__file__).parents[1])},
        cwd=tmp_path,
        check=True,
    )
    for replayed, wanted in zip(pickle.loads((tmp_path / "result").read_bytes()), expected, strict=True):
        assert replayed == wanted


def test_a_known_character_is_plain_text_if_python_prints_it() -> None:
    """Earlier releases have stored those, and have refused the others."""
    known = (each for each in map(chr, range(sys.maxunicode + 1)) if unicodedata.category(each) != "Cn")
    assert [each for each in known if is_plain_text(each) != each.isprintable()] == []


@virtual_time
async def test_an_unknown_character_waits_for_its_feature_level() -> None:
    """It would stop the nodes of earlier releases."""
    async with cluster(1, level=PLAIN_TEXT_LEVEL - 1) as made:
        node = made.node(0)
        for handler, request in unusual_changes(node):
            with pytest.raises(Unsupported, match="cluster upgrade"):
                await handler(request, 10**9)
        await node.backups.record(RecordBackupRequest(name="Straße 🚀", completed_at_ms=1), 10**9)
