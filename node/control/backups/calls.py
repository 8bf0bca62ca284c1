"""Sends the requests of backups to the leaders and replicas of groups, on this node or another one."""

import asyncio
from collections.abc import Callable, Coroutine, Iterable
from typing import Any

from google.protobuf.message import DecodeError, Message

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import BackupReply, BackupRequest, Reply, Request
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import BackupCommand
from ringhold.api.proto.ringhold.v1.backups_pb2 import ClusterMode

from ...cluster.peers.exchange import RequestLost
from ...requests.router.forwarding import matching_reply
from ...requests.router.records import unreadable
from ...requests.router.router import Router

GROUPS_AT_ONCE = 64


class BackupPeers:
    """Calls any node, including this one."""

    def __init__(self, router: Router) -> None:
        self.router = router

    async def call(self, node: str, group: int, request: Request, timeout_s: float) -> Reply:
        """Send a request to a node once. Raises the errors of router/failures.py."""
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
        leader, reply = await self.router.call_leader(asked.group, Request(backup=asked), deadline)
        return leader, reply.backup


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
