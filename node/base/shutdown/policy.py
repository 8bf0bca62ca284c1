"""Decides from a pod's StatefulSet (from kubernetes.py) what SIGTERM means. See docs/operate/kubernetes.md."""

import json
import re
from dataclasses import dataclass, field
from enum import Enum
from typing import Any

from ringhold.ring.node import first_process_name

NUMBER_MAX = 2**31 - 1
POD_NAME = re.compile(r"(?P<set>.+)-(?P<ordinal>0|[1-9][0-9]{0,8})")


class StopAction(Enum):
    """What a stop means. Only DECOMMISSION gives up the node's data."""

    DECOMMISSION = "leave"
    """The replicas move to other nodes, then the node is removed from the cluster."""
    RESTART = "restart"
    """The node transfers its leaderships and stops. It remains a member."""
    WAIT = "wait"
    """The node serves while a group needs it for a quorum, within a bound. Then it does the same as for RESTART."""
    STOP = "stop"
    """The whole cluster stops and keeps its data. The node does the same as for RESTART."""


class StopActionUnknown(Exception):
    """The policy has no answer; the message says why. The node must not leave the cluster in this case."""

    is_outage = False
    """Whether there may be an answer later, because the API server could not be reached."""
    is_deletion = False
    """Whether the StatefulSet or the pod's account does not exist, as after an uninstall."""


class MalformedAnswer(StopActionUnknown):
    """The API server's answer is not a valid StatefulSet."""


@dataclass(frozen=True, slots=True)
class StatefulSet:
    """The pods that a StatefulSet should have: those with the ordinals `start` to `start + replicas - 1`."""

    replicas: int
    start: int = 0
    is_deleted: bool = False
    """Whether it is being deleted together with its pods. With `--cascade=orphan` they stay, and this is false."""
    version: str = field(default="", compare=False)
    """Its `resourceVersion`, on which a change is conditional."""

    def includes(self, ordinal: int) -> bool:
        return self.start <= ordinal < self.start + self.replicas


def decide_stop_action(ordinal: int, stateful_set: StatefulSet) -> StopAction:
    """What the stop of the pod with this ordinal means.

    >>> decide_stop_action(3, StatefulSet(replicas=3))
    <StopAction.DECOMMISSION: 'leave'>
    >>> decide_stop_action(2, StatefulSet(replicas=3))
    <StopAction.WAIT: 'wait'>
    >>> decide_stop_action(3, StatefulSet(replicas=0))
    <StopAction.STOP: 'stop'>
    """
    if stateful_set.replicas == 0 or stateful_set.is_deleted:
        return StopAction.STOP
    if stateful_set.includes(ordinal):
        return StopAction.WAIT
    return StopAction.DECOMMISSION


def parse_pod_name(name: str) -> tuple[str, int] | None:
    """The StatefulSet and the ordinal in the name of a pod, or of one of its nodes; None if it has another form.

    >>> parse_pod_name("ringhold-12"), parse_pod_name("ringhold-12~2")
    (('ringhold', 12), ('ringhold', 12))
    """
    match = POD_NAME.fullmatch(first_process_name(name))
    return (match["set"], int(match["ordinal"])) if match else None


def parse_stateful_set(body: bytes, namespace: str, name: str) -> StatefulSet:
    """The named StatefulSet in an answer of the API server. Raises MalformedAnswer.

    `replicas` is required: the API server fills in defaults, so an answer without it is not complete.
    """
    answer = _json(body)
    metadata, spec = _object(answer, "metadata"), _object(answer, "spec")
    identity = (answer.get("kind"), metadata.get("namespace"), metadata.get("name"))
    if identity != ("StatefulSet", namespace, name):
        raise MalformedAnswer(f"the answer is not the StatefulSet {namespace}/{name}")
    ordinals = _object(spec, "ordinals") if "ordinals" in spec else {}
    return StatefulSet(
        replicas=_number(spec, "replicas"),
        start=_number(ordinals, "start") if "start" in ordinals else 0,
        is_deleted=_is_being_deleted(metadata) and not _orphans_its_pods(metadata),
        version=str(metadata.get("resourceVersion", "")),
    )


def parse_namespace_deletion(body: bytes) -> bool:
    """Whether the namespace in an answer of the API server is being deleted. Raises MalformedAnswer."""
    return _is_being_deleted(_object(_json(body), "metadata"))


def parse_zones(body: bytes) -> dict[str, str]:
    """The zones of the machines in a list of EndpointSlices. Raises MalformedAnswer.

    >>> parse_zones(b'{"items": [{"endpoints": [{"nodeName": "m1", "zone": "a"}, {"nodeName": "m2"}]}, {}]}')
    {'m1': 'a', 'm2': ''}
    """
    try:
        endpoints = [endpoint for each in _json(body)["items"] for endpoint in each.get("endpoints") or ()]
        return {str(each.get("nodeName")): str(each.get("zone") or "") for each in endpoints}
    except (KeyError, TypeError, AttributeError) as error:
        raise MalformedAnswer("the answer is not a list of EndpointSlices") from error


def _is_being_deleted(metadata: dict[str, Any]) -> bool:
    return metadata.get("deletionTimestamp") is not None


def _orphans_its_pods(metadata: dict[str, Any]) -> bool:
    finalizers = metadata.get("finalizers")
    return isinstance(finalizers, list) and "orphan" in finalizers


def _json(body: bytes) -> Any:
    try:
        return json.loads(body)
    except (ValueError, RecursionError) as error:
        raise MalformedAnswer("the answer is not JSON") from error


def _object(outer: Any, key: str) -> dict[str, Any]:
    inner = outer.get(key) if isinstance(outer, dict) else None
    if not isinstance(inner, dict):
        raise MalformedAnswer(f"the answer has no {key}")
    return inner


def _number(outer: dict[str, Any], key: str) -> int:
    number = outer.get(key)
    if type(number) is not int or not 0 <= number <= NUMBER_MAX:
        raise MalformedAnswer(f"{key} is {number!r}, not a number")
    return number
