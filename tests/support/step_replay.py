"""A replica that records all that it stores and all index steps that it makes. It also runs under the last release."""

import pickle
import sys
from hashlib import sha256
from pathlib import Path

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState, IndexStep, LogEntry
from ringhold.core.language.slicing import finished
from ringhold.node.control.indexes.build_quotas import BuildRoom
from ringhold.node.control.indexes.builder import next_step
from ringhold.node.state.statemachine.catalog import load_copy
from ringhold.node.state.statemachine.records import RecordStateMachine
from ringhold.node.state.statemachine.staged import StagedBatch
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.ring.topology import Quota

if __name__ == "__main__":  # under the release, which runs without this directory on its path
    sys.path.append(str(Path(__file__).parents[1]))
from support.memory_engine import MemoryEngine

GROUP = 7


class RecordingReplica:
    def __init__(self) -> None:
        self.engine = MemoryEngine()
        self.machine = RecordStateMachine(group=GROUP, state=GroupState())
        self.calls: list[tuple] = []
        self.digests: list[str] = []

    def apply(self, command: bytes, log_time_ms: int) -> None:
        batch = WriteBatch()
        entry = LogEntry(term=1, log_time_ms=log_time_ms, commands=[command])
        outcomes = self.machine.apply(self.machine.state.applied_index + 1, entry, StagedBatch(self.engine, batch))
        self.engine.write(batch)
        self._record(("apply", command, log_time_ms), outcomes, self.engine.scan(b"", b"\xff", limit=10_000))

    def make_step(self, quota_share: int | None) -> IndexStep:
        room = BuildRoom({} if quota_share is None else {Quota(b"k", 1): quota_share})
        index = load_copy(self.engine, GROUP).unfinished
        step = finished(next_step(self.engine, GROUP, self.machine.state.catalog_stamp, index, room))
        # The last release lacks this field, and its replicas ignore it.
        shared = IndexStep(**{field.name: value for field, value in step.ListFields() if field.name != "ended_scalars"})
        self._record(("make_step", quota_share), shared.SerializeToString(), room.added, room.is_spent)
        return step

    def _record(self, call: tuple, *results: object) -> None:
        self.calls.append(call)
        self.digests.append(f"{call[0]}:{sha256(repr(results).encode()).hexdigest()[:16]}")


def replayed(calls: list[tuple]) -> list[str]:
    replica = RecordingReplica()
    for method, *arguments in calls:
        getattr(replica, method)(*arguments)
    return replica.digests


if __name__ == "__main__":
    for history in pickle.loads(Path(sys.argv[1]).read_bytes()):
        print(*replayed(history))
