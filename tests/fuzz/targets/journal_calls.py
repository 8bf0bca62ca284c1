"""The methods for journals and modes on a whole node, with the requests and replies of other nodes for them."""

from contextlib import suppress
from functools import partial
from typing import Any

from fuzz.choices import Choices
from fuzz.targets.journal_commands import journal_command
from simulation.checkers.index_ledger import GROUPS, group_of
from support.simulated_cluster import cluster, put
from support.virtual_time import virtual_time

from ringhold.api.errors import ReadOnly, RingholdError
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import DescribeReply, Reply, Request
from ringhold.api.proto.ringhold.v1 import backups_pb2 as pb2
from ringhold.node.cluster.peers.exchange import Respond
from ringhold.node.control.backups.last_backup import reported_restore_points
from ringhold.node.requests.router.failures import PEER_ERRORS
from ringhold.node.requests.router.peer_service import PeerHandler
from ringhold.ring.topology import SYSTEM_GROUP, partition_of_group

CALLS_MAX = 6
KEY = b"k"


def valid_requests(choices: Choices, journal: bytes, hold: int) -> dict[str, Any]:
    """By the name of the handler. Random fields alone would not get past the first checks."""
    number = choices.byte() % 4
    mode = {"kind": 3 - choices.byte() % 3, "step": number, "request_id": bytes(16)}
    group = choices.pick((group_of(KEY), SYSTEM_GROUP))
    partition = partition_of_group(group_of(KEY))
    page = pb2.ReadInstantRequest(instant=journal, partition=partition).SerializeToString()
    command = journal_command(Choices(choices.take(3)), journal).SerializeToString()
    release = {"instant": journal, "groups": [group], "number": hold, "lease_ms": 9_000, "kept_from": [number]}
    return {
        "take_point": pb2.TakePointRequest(journal=journal, kept_from=[number] * len(GROUPS)),
        "read_journal": pb2.ReadJournalRequest(journal=journal, partition=partition, interval=number),
        "end_journal": pb2.EndJournalRequest(journal=journal),
        "record_point": pb2.RecordPointRequest(created_ms=number, slot="s" * (number // 2), journal=journal),
        "get_mode": pb2.GetModeRequest(),
        "change_mode": pb2.ChangeModeRequest(mode=mode),
        "advance_standby": pb2.AdvanceStandbyRequest(mode=mode),
        "restore": pb2.RestoreRecordsRequest(records=[{"key": KEY}], standby_step=number),
        "hold": Request(hold={"groups": [group]}),
        "release": Request(release=release),
        "backup": Request(backup={"group": group, "instant": journal, "command": command}),
        "instant_page": Request(instant_page={"request": page, "interval": number}),
    }


def alter(message: Any, choices: Choices) -> None:
    message.MergeFrom(choices.message(type(message)))


def with_altered_reply(handler: PeerHandler, choices: Choices, sent: Request, respond: Respond) -> Any:
    def alter_and_respond(reply: Reply) -> None:
        if not reply.HasField("failure"):
            alter(getattr(reply, reply.WhichOneof("body")), choices)
        respond(reply)

    return handler(sent, alter_and_respond)


@virtual_time
async def check(data: bytes) -> None:
    """Each call has a response or a known error. The node keeps answering writes, and has a status."""
    choices = Choices(data)
    reported_restore_points([DescribeReply(continuous_backup=data)])
    async with cluster(1) as made:
        node = made.node(0)
        beginning = pb2.BeginInstantRequest(request_id=bytes(16), begins_journal=True)
        journal = (await node.backups.begin(beginning, node._clock.now() + 1)).instant
        await put(node, KEY)
        handlers, hold = node.backups.peer_handlers(), 0
        if faulty := choices.pick((None, None, *handlers)):
            node.peer_service.handlers[faulty] = partial(with_altered_reply, handlers[faulty], choices)
        for _ in range(CALLS_MAX):
            if not choices.has_more:
                break
            name, request = choices.pick(list(valid_requests(choices, journal, hold).items()))
            if name in handlers:
                request.timeout_ms = 100
                alter(getattr(request, name), choices)
                with suppress(*PEER_ERRORS):
                    hold = (await node.peer_service.answer(request)).hold.number
            else:
                alter(request, choices)
                with suppress(RingholdError):
                    await getattr(node.backups, name)(request, node._clock.now() + 1)
        with suppress(ReadOnly):
            await put(node, KEY)
        await node.administration.status.status(node._clock.now() + 1)
        assert not made.failures
