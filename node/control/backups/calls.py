"""Sends the requests of backups to the leaders and replicas of groups, on this node or another one."""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from typing import Any, TypeAlias

from google.protobuf.message import DecodeError, Message

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import BackupReply, BackupRequest, Reply, Request
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import BackupCommand
from ringhold.api.proto.ringhold.v1.backups_pb2 import ClusterMode

from ...cluster.peers.exchange import RequestLost
from ...requests.router.records import unreadable
from ...requests.router.router import LeaderAttempt, Router

GROUPS_AT_ONCE = 64

Handlers: TypeAlias = Mapping[str, Callable[[Request], Awaitable[Reply]]]


class BackupPeers:
    """Calls any node, including this one, whose `handlers` are named by their field in `Request.body`."""

    def __init__(self, router: Router, handlers: Handlers) -> None:
        self.router = router
        self.handlers = handlers

    async def call(self, node: str, group: int, request: Request, timeout_s: float) -> Reply:
        """Send a request to a node once. Raises the errors of router/failures.py."""
        if node == self.router.node_id:
            request.timeout_ms = max(1, int(timeout_s * 1000))
            return await self.handlers[request.WhichOneof("body") or ""](request)
        return matching_reply(request, await self.router.request(node, group, request, timeout_s))

    async def ask_leader(
        self, group: int, instant: bytes, deadline: float, command: BackupCommand | None = None
    ) -> tuple[str, BackupReply]:
        """Have a group's leader log the command, if any. Returns the leader and its reply. Raises RingholdError."""
        asked = BackupRequest(group=group, instant=instant)
        if command is not None:
            asked.command = command.SerializeToString()
        return await self.send_to_leader(asked, deadline)

    async def send_to_leader(self, asked: BackupRequest, deadline: float) -> tuple[str, BackupReply]:
        """Send a request to the leader of its group, with retries. Returns the leader and its reply."""
        router, group = self.router, asked.group

        async def local(timeout_s: float) -> tuple[str, BackupReply]:
            reply = await self.call(router.node_id, group, Request(backup=asked), timeout_s)
            return router.node_id, reply.backup

        async def remote(leader: LeaderAttempt) -> tuple[str, BackupReply]:
            request = Request(backup=asked)
            return leader.node_id, matching_reply(request, await leader.send(request)).backup

        return await router.call_leader(group, deadline, local, remote)


def matching_reply(request: Request, reply: Reply) -> Reply:
    """Returns the reply. Raises RequestLost if it answers another kind of request."""
    if reply.WhichOneof("body") != request.WhichOneof("body"):
        raise RequestLost("the reply is of another kind")
    return reply


async def for_groups[Answer](
    groups: Iterable[int], run: Callable[[int], Coroutine[Any, Any, Answer]]
) -> dict[int, Answer]:
    """Run something for each group, some at a time. One that fails holds up no other, and its error is raised last."""
    listed, turns = list(groups), asyncio.Semaphore(GROUPS_AT_ONCE)

    async def in_turn(group: int) -> Answer:
        async with turns:
            return await run(group)

    answers: dict[int, Answer] = {}
    for group, answer in zip(listed, await asyncio.gather(*map(in_turn, listed), return_exceptions=True), strict=True):
        if isinstance(answer, BaseException):
            raise answer
        answers[group] = answer
    return answers


def mode_in(reply: BackupReply) -> ClusterMode:
    try:
        mode = ClusterMode.FromString(reply.mode)
    except DecodeError as error:
        raise unreadable("the mode of a group", ValueError(str(error))) from error
    mode.kind = mode.kind or ClusterMode.KIND_NORMAL
    return mode


def decode_reply[Decoded: Message](kind: type[Decoded], encoded: bytes) -> Decoded:
    """Decode a part of a reply. Raises RequestLost, so that another attempt is made."""
    try:
        return kind.FromString(encoded)
    except DecodeError as error:
        raise RequestLost("the reply can't be decoded") from error
