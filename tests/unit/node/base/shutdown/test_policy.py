"""What a SIGTERM means for a pod: only a pod outside of its scaled-down StatefulSet leaves the cluster."""

import json
from typing import Any

import pytest

from ringhold.node.base.shutdown.policy import (
    MalformedAnswer,
    StatefulSet,
    StopAction,
    decide_stop_action,
    parse_pod_name,
    parse_stateful_set,
)


def test_only_a_pod_outside_of_its_stateful_set_is_decommissioned() -> None:
    """A StatefulSet that is scaled to 0 or deleted stops its pods, and none of them leaves."""
    expected = {
        (0, StatefulSet(3)): StopAction.WAIT,
        (2, StatefulSet(3)): StopAction.WAIT,
        (3, StatefulSet(3)): StopAction.DECOMMISSION,
        (6, StatefulSet(3)): StopAction.DECOMMISSION,
        (0, StatefulSet(1)): StopAction.WAIT,
        (1, StatefulSet(1)): StopAction.DECOMMISSION,
        (0, StatefulSet(0)): StopAction.STOP,
        (5, StatefulSet(0)): StopAction.STOP,
        (5, StatefulSet(3, start=5)): StopAction.WAIT,
        (7, StatefulSet(3, start=5)): StopAction.WAIT,
        (8, StatefulSet(3, start=5)): StopAction.DECOMMISSION,
        (4, StatefulSet(3, start=5)): StopAction.DECOMMISSION,
        (8, StatefulSet(0, start=5)): StopAction.STOP,
        (3, StatefulSet(3, is_deleted=True)): StopAction.STOP,
        (0, StatefulSet(3, is_deleted=True)): StopAction.STOP,
    }
    assert {case: decide_stop_action(*case) for case in expected} == expected


def test_pod_names_have_a_stateful_set_and_an_ordinal() -> None:
    """Only names as Kubernetes writes them are accepted."""
    valid = {"ringhold-0": ("ringhold", 0), "my-store-12": ("my-store", 12), "a-1-2": ("a-1", 2)}
    assert {name: parse_pod_name(name) for name in valid} == valid
    for name in ("", "ringhold", "ringhold-", "-3", "ringhold-01", "ringhold-٣", "ringhold-1x", "ringhold-1\n"):
        assert parse_pod_name(name) is None, name
    assert parse_pod_name("ringhold-9999999999") is None


def answer(**changes: Any) -> dict[str, Any]:
    complete = {
        "kind": "StatefulSet",
        "apiVersion": "apps/v1",
        "metadata": {"namespace": "store", "name": "ringhold", "uid": "u"},
        "spec": {"replicas": 3, "serviceName": "ringhold-peers"},
        "status": {"replicas": 7},
    }
    return {name: value for name, value in (complete | changes).items() if value is not None}


def parsed(body: object) -> StatefulSet:
    return parse_stateful_set(json.dumps(body).encode(), "store", "ringhold")


def test_a_stateful_set_is_parsed() -> None:
    """The number of pods is read from the spec, not from the status."""
    assert parsed(answer()) == StatefulSet(3)
    assert parsed(answer(spec={"replicas": 0})) == StatefulSet(0)
    assert parsed(answer(spec={"replicas": 2, "ordinals": {"start": 5}})) == StatefulSet(2, 5)
    assert parsed(answer(spec={"replicas": 2, "ordinals": {}})) == StatefulSet(2)
    deleted = {"namespace": "store", "name": "ringhold", "deletionTimestamp": "2026-01-01T00:00:00Z"}
    assert parsed(answer(metadata=deleted)) == StatefulSet(3, is_deleted=True)


def test_malformed_answers_are_rejected() -> None:
    """A missing number is an error, never 0: otherwise a pod would leave, or stay, by mistake."""
    malformed: list[tuple[object, str]] = [
        ([], "the answer has no metadata"),
        (None, "the answer has no metadata"),
        (answer(kind="Status"), "the answer is not the StatefulSet store/ringhold"),
        (answer(metadata=None), "the answer has no metadata"),
        (answer(metadata={"namespace": "other", "name": "ringhold"}), "is not the StatefulSet"),
        (answer(metadata={"namespace": "store", "name": "other"}), "is not the StatefulSet"),
        (answer(spec=None), "the answer has no spec"),
        (answer(spec=[3]), "the answer has no spec"),
        (answer(spec={}), "replicas is None, not a number"),
        (answer(spec={"replicas": "3"}), "replicas is '3', not a number"),
        (answer(spec={"replicas": True}), "replicas is True, not a number"),
        (answer(spec={"replicas": 1.0}), "replicas is 1.0, not a number"),
        (answer(spec={"replicas": -1}), "replicas is -1, not a number"),
        (answer(spec={"replicas": 2**31}), "not a number"),
        (answer(spec={"replicas": 3, "ordinals": 5}), "the answer has no ordinals"),
        (answer(spec={"replicas": 3, "ordinals": {"start": "5"}}), "start is '5', not a number"),
    ]
    for body, message in malformed:
        with pytest.raises(MalformedAnswer, match=message):
            parsed(body)
    for text in (b"", b"<html>", b"\xff", b"[" * 100_000):
        with pytest.raises(MalformedAnswer, match="the answer is not JSON"):
            parse_stateful_set(text, "store", "ringhold")
