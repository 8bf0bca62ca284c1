"""The service Backups, and the requests of other nodes for backups, on a whole node."""

from contextlib import suppress

from fuzz.choices import Choices
from fuzz.targets.backup_commands import backup_command
from support.simulated_cluster import cluster, put
from support.virtual_time import virtual_time

from ringhold.api.errors import ReadOnly
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Request
from ringhold.api.proto.ringhold.v1 import backups_pb2 as pb2
from ringhold.node.requests.router.failures import PEER_ERRORS

CALLS_MAX = 6
REQUESTS = {
    "begin": pb2.BeginInstantRequest,
    "read": pb2.ReadInstantRequest,
    "keep": pb2.KeepInstantRequest,
    "end": pb2.EndInstantRequest,
    "record": pb2.RecordBackupRequest,
    "prepare_restore": pb2.PrepareRestoreRequest,
    "restore": pb2.RestoreRecordsRequest,
}


@virtual_time
async def check(data: bytes) -> None:
    """Each call has a response or a known error, and the node keeps answering writes."""
    choices = Choices(data)
    async with cluster(1) as made:
        node = made.node(0)
        begun = await node.backups.begin(pb2.BeginInstantRequest(request_id=bytes(16)), node._clock.now() + 1)
        handlers, number = node.backups.peer_handlers(), 0
        for _ in range(CALLS_MAX):
            if not choices.has_more:
                break
            name = choices.pick([*REQUESTS, *handlers])
            sent = Request(timeout_ms=100)
            request = choices.message(REQUESTS.get(name) or type(getattr(sent, name)))
            if choices.byte() % 2:  # get past the first checks
                usual = {"instant": begun.instant, "number": number, "group": choices.byte() % 3}
                usual["restore_id"] = bytes(16)
                usual["command"] = backup_command(choices).SerializeToString()
                for field in usual.keys() & request.DESCRIPTOR.fields_by_name.keys():
                    setattr(request, field, usual[field])
            with suppress(*PEER_ERRORS):
                if name in REQUESTS:
                    await getattr(node.backups, name)(request, node._clock.now() + 1)
                else:
                    getattr(sent, name).CopyFrom(request)
                    number = (await node.peer_service.answer(sent)).hold.number
        with suppress(ReadOnly):  # a command may have changed the mode
            await put(node, b"k")
        assert not made.failures
