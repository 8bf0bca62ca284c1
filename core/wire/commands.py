"""The format of request ids, and the limits and ids of the commands into which a gateway splits a batch.

Mutations that share a partition and a request_id fill one command after the other (node/requests/gateway/batches.py).
Nodes and clients must agree on the ids: a client that got no answer to a batch uses them to resolve the right command.
"""

REQUEST_ID_BYTES = 16
"""The size of the random ids that clients and gateways create."""

REQUEST_ID_KEY = "ringhold-request-id"
REQUEST_ID_PATTERN = "[0-9a-fA-F]{2}(-?[0-9a-fA-F]{2}){0,67}"
"""The header that has a request id as text, in REST and in gRPC, and its syntax: hexadecimal digits, or a UUID."""

DRAWN_MARK = b"\xffRh\x01"
"""Ends a *drawn* id: one that a Python client has generated at random, and that the application has not chosen.

A retry with such an id must bring its *anchor*, the log time from which the outcome is kept. For a chosen id, the
cluster can instead record the time of the first attempt, and use that (node/requests/router/anchors.py).
"""
DRAWN_BYTES = REQUEST_ID_BYTES - len(DRAWN_MARK)

NO_ANCHOR = 0
"""The caller has given no anchor. A log time of 0 is therefore sent as 1."""

ANCHOR_WANTED = 2**62
"""A special anchor that asks for the anchor of the request id's first attempt. No leader would apply it."""

PROVISIONAL_ANCHORS = range(2**52, 2**53)
"""The anchors that a gateway reports with an unknown outcome if it has not learned the real one. Each is the start of
this range plus the log time of the attempt. It stands for the anchor of the request id's first attempt, in a retry and
in Resolve, and expires after at most five minutes. A double represents it exactly."""


MUTATIONS_PER_COMMAND_MAX = 96
"""A command is applied without a pause, so its size bounds the time for which it blocks the event loop."""

NEW_UNIQUE_VALUES_MAX = 1_024
"""The values of unique indexes that the records of one command may gain."""

NO_ROOM_FOR_ENTRIES = "the records before it have {size} bytes of index entries: write fewer at a time"
"""The message for a record that is refused only because of those before it in its command. Clients resend it."""

RESENT_MARK = b"\xffRh\x02"
"""Follows the first REQUEST_ID_BYTES of the id under which a Python client resends such records."""


def request_id_of(text: str) -> bytes:
    """The id in a string that matches REQUEST_ID_PATTERN.

    >>> request_id_of("4a-4B")
    b'JK'
    """
    return bytes.fromhex(text.replace("-", ""))


def command_id(request_id: bytes, mutation: int) -> bytes:
    """The id of the command that contains a mutation.

    `mutation` is the number of the mutation, from 0, among those with the same partition and request_id.

    >>> command_id(b"id", 95), command_id(b"id", 96)
    (b'id', b'id/1')
    """
    number = mutation // MUTATIONS_PER_COMMAND_MAX
    return request_id + b"/%d" % number if number else request_id


def is_drawn(request_id: bytes) -> bool:
    """Whether a Python client has generated the id. It may have a suffix."""
    return request_id[DRAWN_BYTES:REQUEST_ID_BYTES] == DRAWN_MARK
