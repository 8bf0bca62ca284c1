"""Rewrites the selection of an index query into the form that its newer options need."""

from .proto.ringhold.v1 import kv_pb2


def require_select(query: kv_pb2.GetByIndexRequest) -> None:
    """Moves the match into `select`, which a node of an earlier release refuses instead of ignoring the options."""
    match query.WhichOneof("match"):
        case "equals":
            field = kv_pb2.FieldSelection(any_of={"values": [{"value": query.equals}]})
        case "prefix":
            field = kv_pb2.FieldSelection(prefix=query.prefix)
        case "range":
            field = kv_pb2.FieldSelection(range=query.range)
        case _:
            return
    query.select.fields.append(field)
