"""Two competing clients apply batches to a standby, stall, and promote it, while the nemesis injects faults.

They compete for the serial numbers of the standby's mode. Each number must have one owner, and no batch may be applied
after a later number has been taken.
"""

import asyncio
from collections.abc import Iterator
from dataclasses import dataclass, field

from ringhold.api.client.operations import Set
from ringhold.api.errors import ReadOnly, Reason
from ringhold.api.proto.ringhold.v1 import backups_pb2 as pb2

from ..checkers.backup_ledger import BackupLedger
from ..world.simulator import Simulator
from .journal_workload import NORMAL, STANDBY
from .mixed_run import MixedRun
from .stepping_client import SteppingClient
from .swarm import Draw

RIVALS = 2
REVISION = 100_000
RECORDS_PER_BATCH = 5


@dataclass
class Steps:
    """What the rivals have done. No two batches have a key in common, so the stored keys show which were applied."""

    ledger: BackupLedger
    last_sent: int = 0
    of_keys: dict[bytes, int] = field(default_factory=dict)
    keys_at: dict[int, set[bytes]] = field(default_factory=dict)
    """The keys that were stored when each step was acknowledged."""

    def late_writes(self) -> Iterator[str]:
        for step, keys in self.keys_at.items():
            for key in sorted(self.ledger.stored_keys() - keys):
                if self.of_keys.get(key, step) < step:
                    yield f"a batch of step {self.of_keys[key]} has written {key!r} after step {step}"


class Rival(SteppingClient):
    """Its methods raise RingholdError."""

    def __init__(self, name: str, simulator: Simulator, steps: Steps) -> None:
        super().__init__(name, simulator)
        self._steps = steps
        self._ledger = steps.ledger

    async def step(self) -> None:
        kind = NORMAL if self._rng.random() < 0.2 else STANDBY
        step = await self.take_step(kind)
        await self._write_as_application(kind, step)
        for _ in range(2 if kind == STANDBY else 0):
            await self._write_batch(step)
            await asyncio.sleep(self._rng.choice([0, 0.05, 0.7]))

    async def prepare(self) -> None:
        await self._ask(pb2.PrepareRestoreRequest(revisions=[REVISION], restore_id=bytes(16)))

    async def take_step(self, kind: "pb2.ClusterMode.Kind") -> int:
        steps = self._steps
        acknowledged = max(steps.keys_at, default=0)
        present = (await self._ask(pb2.GetModeRequest())).mode
        if present.step < acknowledged:
            self._ledger.report(f"the mode has step {present.step} after step {acknowledged}")
        mode = pb2.ClusterMode(kind=kind, step=present.step + 1, request_id=self._rng.randbytes(16))
        mode.stops_expiry, mode.brief_position = bool(mode.step % 3), b"%d" % mode.step
        steps.last_sent = max(steps.last_sent, mode.step)
        request = pb2.AdvanceStandbyRequest if present.kind == kind == STANDBY else pb2.ChangeModeRequest
        await self._ask(request(mode=mode), Reason.MODE_CHANGED)
        if mode.step in steps.keys_at:
            self._ledger.report(f"two rivals have taken step {mode.step}")
        steps.keys_at[mode.step] = self._ledger.stored_keys()
        return mode.step

    async def _write_as_application(self, kind: "pb2.ClusterMode.Kind", step: int) -> None:
        key = b"application/%d" % step
        self._history.other_keys.add(key)
        try:
            await self._mutate_key(Set(key, b""), Reason.READ_ONLY)
        except ReadOnly:
            is_right = kind == STANDBY
        else:
            is_right = kind == NORMAL
        if not is_right and self._steps.last_sent == step:
            self._ledger.report(f"the answer to a Set does not fit {pb2.ClusterMode.Kind.Name(kind)} at step {step}")

    async def _write_batch(self, step: int) -> None:
        steps = self._steps
        versions = [len(steps.of_keys) + 1 + number for number in range(RECORDS_PER_BATCH)]
        records = [pb2.BackupRecord(key=b"copied/%d" % each, version=each, create_version=1) for each in versions]
        keys = [each.key for each in records]
        steps.of_keys |= dict.fromkeys(keys, step)
        self._history.other_keys.update(keys)
        request = pb2.RestoreRecordsRequest(records=records, overwrite=True, standby_step=step)
        try:
            counts = await self._ask(request, Reason.READ_ONLY)
        except ReadOnly:
            self._trace.count("late batch refused")
            if steps.last_sent == step:
                self._ledger.report(f"a batch of step {step} is refused, although that is the last one")
            raise
        self._trace.count("batch of a standby applied")
        self._ledger.check_restored(records)
        if counts.restored + counts.unchanged != len(records):
            self._ledger.report(f"a standby has counted {len(records)} records as {[counts]}")


def draw_for_standby(seed: int) -> Draw:
    drawn = Draw.of(seed)
    return Draw.only(seed, "continuous_backup", *drawn.features & {"moves"}, limits=drawn.limits, faults_s=10)


async def rivals_share_a_standby(run: MixedRun) -> None:
    """In the end it is promoted, and can be followed."""
    simulator = run.simulator
    steps = Steps(run.ledgers.backups)
    followers = simulator.clients
    simulator.clients = rivals = [Rival(f"rival{number}", simulator, steps) for number in range(RIVALS)]
    await run.start()
    await rivals[0].prepare()
    for phase in (run.work_before_faults, run.work_under_faults):
        await phase()
        run.report(steps.late_writes())
    run.expect_success()
    await rivals[0].take_step(NORMAL)
    simulator.clients = followers
    await run.finish()
