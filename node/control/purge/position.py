"""How far a purge has come. Its client keeps this as a token, so any node can continue it, also after a restart."""

from typing import Annotated

import msgspec

from ringhold.api.errors import InvalidRequest, Reason
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import PurgeRequest

ID_BYTES = 16

STAGES = (
    PurgeRequest.TASK_SETTLE,
    PurgeRequest.TASK_CLAIMS,
    PurgeRequest.TASK_CATCH_UP,
    PurgeRequest.TASK_FORGET,
    PurgeRequest.TASK_CATCH_UP,
    PurgeRequest.TASK_FILES,
)
"""The task of each stage. A stage begins when the one before it has ended in the whole cluster."""

LEADER_TASKS = (PurgeRequest.TASK_SETTLE, PurgeRequest.TASK_CLAIMS, PurgeRequest.TASK_FORGET)
"""The tasks for the leader of each partition. The others are for each node."""


class Position(msgspec.Struct, array_like=True):
    """`marks` has a log index for each partition, at which its last task ended; 0 while it has a task to do.

    `nodes_done` are the ids of the nodes that have done the stage's task. `absent_s` is how long some node has not
    answered.
    """

    id: Annotated[bytes, msgspec.Meta(min_length=ID_BYTES, max_length=ID_BYTES)]
    cluster_id: str
    marks: list[Annotated[int, msgspec.Meta(ge=0, le=2**62)]]
    stage: Annotated[int, msgspec.Meta(ge=0, lt=len(STAGES))] = 0
    nodes_done: list[str] = []
    absent_s: Annotated[float, msgspec.Meta(ge=0, le=10**9)] = 0.0

    @property
    def task(self) -> "PurgeRequest.Task":
        return STAGES[self.stage]

    def next_stage(self) -> None:
        self.stage += 1
        self.nodes_done = []
        if self.task in LEADER_TASKS:
            self.marks = [0] * len(self.marks)

    def encode(self) -> bytes:
        return msgspec.msgpack.encode(self)

    @staticmethod
    def decode(token: bytes) -> "Position":
        """The inverse of `encode`. Raises InvalidRequest."""
        try:
            return msgspec.msgpack.decode(token, type=Position)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise foreign_token() from error


def foreign_token() -> InvalidRequest:
    message = "the token is not that of a purge of this cluster, or is older than the cluster secret: purge again"
    return InvalidRequest(Reason.BAD_PAGE_TOKEN, message)
