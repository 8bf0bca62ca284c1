"""Stores the plan in all data folders while it is applied to them, so that an interrupted recovery can be completed."""

from collections.abc import Sequence
from pathlib import Path

from ...api._internal.host.durability import write_durably
from .documents import MalformedDocument, decode_document, encode_document
from .inspection import StoppedNode, UnusableFolder
from .plans import RecoveryPlan

PLAN_FILE = "recovery-plan.json"


def store_plan(nodes: Sequence[StoppedNode], plan: RecoveryPlan) -> None:
    """Store the plan durably in all folders. Call this before the plan is applied to the first node. Raises OSError."""
    for node in nodes:
        write_durably(_plan_path(node), encode_document(plan))


def delete_plan(nodes: Sequence[StoppedNode]) -> None:
    """Delete the stored plan. Call this after the plan was applied to all nodes."""
    for node in nodes:
        _plan_path(node).unlink(missing_ok=True)


def find_unfinished_plan(nodes: Sequence[StoppedNode]) -> RecoveryPlan | None:
    """The plan that was applied to only some of the nodes, or None. Raises UnusableFolder if a plan is damaged."""
    plans = [plan for plan in map(_read_plan, nodes) if plan is not None]
    return next((plan for plan in plans if _is_unfinished(plan, nodes)), None)


def _is_unfinished(plan: RecoveryPlan, nodes: Sequence[StoppedNode]) -> bool:
    done = [node.identity.cluster_id == plan.cluster_id for node in nodes]
    started = [node.topology.cluster_id == plan.cluster_id for node in nodes]
    return any(started) and not all(done)


def _read_plan(node: StoppedNode) -> RecoveryPlan | None:
    try:
        return decode_document(RecoveryPlan, _plan_path(node).read_bytes())
    except FileNotFoundError:
        return None
    except MalformedDocument as error:
        raise UnusableFolder(f"{_plan_path(node)} can't be read: {error}") from error


def _plan_path(node: StoppedNode) -> Path:
    return node.folder.path / PLAN_FILE
