"""Planted bugs in the resolution of requests whose outcome is unknown."""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Any

from ringhold.node.cluster.replication.pending import Applied
from ringhold.node.cluster.replication.proposals import Proposals
from ringhold.node.state.statemachine.dedupe import DEDUPE_WINDOW_MS, MINUTE_MS
from ringhold.node.state.statemachine.encoding import Verdict, encode_outcome
from ringhold.node.state.statemachine.operations import Command, split_owner
from ringhold.node.state.storage.checksums import verify_checksum
from ringhold.node.state.storage.keyspace import dedupe_key

from ..world import seams
from ..world.patches import patched


@contextmanager
def resolve_answers_without_logging() -> Iterator[None]:
    """A leader resolves a request from its applied state only, although the request may already be in the log."""

    def make(original: Any) -> Any:
        def append(
            proposals: Proposals, group: int, command: Command, encoded: bytes, *others: Any
        ) -> "asyncio.Future[Applied]":
            if not command.is_resolve:
                future: asyncio.Future[Applied] = original(proposals, group, command, encoded, *others)
                return future
            return answer_from_dedupe_table(proposals, group, command)

        return append

    with patched(seams.PROPOSALS_PROPOSE_REQUEST, make):
        yield


def answer_from_dedupe_table(proposals: Proposals, group: int, command: Command) -> "asyncio.Future[Applied]":
    """What the dedupe table knows about a request."""
    replica_set = proposals._replica_set
    replica = replica_set.replicas.get(group)
    if replica is None or not replica.is_leader or not replica.is_healthy:
        raise replica_set.not_leader(group)
    log_time_ms = replica.log_time_ms(proposals._clock.now())
    stored = replica_set._engine.get(dedupe_key(group, command.anchor_ms // MINUTE_MS, command.request_id))
    is_old = command.anchor_ms < log_time_ms - DEDUPE_WINDOW_MS
    missing = encode_outcome(Verdict.EXPIRED if is_old else Verdict.ABORTED, log_time_ms)
    answer: asyncio.Future[Applied] = asyncio.get_running_loop().create_future()
    outcome = missing if stored is None else split_owner(verify_checksum(stored))[1]
    answer.set_result(Applied(outcome, replica.term, log_time_ms))
    return answer


RESOLVE_BUGS: Sequence[Callable[[], AbstractContextManager[None]]] = (resolve_answers_without_logging,)
