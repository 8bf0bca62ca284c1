"""The keys of a transaction, which clients, gateways and the check of rights need."""

from .proto.ringhold.v1 import kv_pb2


def keys_of_transaction(request: kv_pb2.TransactRequest) -> list[bytes]:
    """All keys, those of mutations first. The first one stands for the transaction, in its InDoubt and in Resolve."""
    operations = sorted((*request.then, *request.otherwise), key=lambda each: each.HasField("get"))
    keys = [getattr(each, kind).key for each in operations if (kind := each.WhichOneof("kind"))]
    return [*keys, *(comparison.key for comparison in request.when)]
