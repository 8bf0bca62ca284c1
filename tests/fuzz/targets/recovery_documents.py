"""The reports and plans of a recovery from a lost quorum, which operators copy between machines."""

import json

from fuzz.choices import Choices, encode_json
from support.survivors import copy, members, topology

from ringhold.node.control.quorum_recovery.documents import (
    MalformedDocument,
    decode_document,
    encode_document,
    fingerprint,
)
from ringhold.node.control.quorum_recovery.plans import GroupPlan, GroupVerdict, RecoveryPlan
from ringhold.node.control.quorum_recovery.reports import NodeReport

REPLICA = copy("abc")
REPORT = NodeReport("a", "name-a", "old-id", "sqlite", 1, topology("abc"), (REPLICA,), has_modes=True)
GROUP = GroupPlan(1, GroupVerdict.UNCERTAIN, members("a"), ("a",), best_node="a", replicas={"a": REPLICA})
PLAN = RecoveryPlan("old-id", topology("abc"), (GROUP,), {"a": "0"}, ("b",))
SAMPLES = tuple((type(each), json.loads(encode_document(each))) for each in (REPORT, PLAN))


def check(data: bytes) -> None:
    """A document is valid, and can be encoded again, or raises MalformedDocument."""
    choices = Choices(data)
    kind, sample = choices.pick(SAMPLES)
    is_checksum_right = choices.byte() % 8 != 7
    document = choices.altered(sample)
    if isinstance(document, dict) and is_checksum_right:
        document["checksum"] = fingerprint(document.get("content"))
    try:
        decoded = decode_document(kind, encode_json(document))
    except MalformedDocument:
        return
    assert decode_document(kind, encode_document(decoded)) == decoded
