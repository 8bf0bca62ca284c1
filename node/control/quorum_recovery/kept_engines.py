"""Points the operator to copies of a node's data that a recovery would otherwise overlook.

A start renames an engine that has lost its last batches to `engine.lost-N`, and continues with an empty one. If that
happens on most nodes, the renamed engines are the only copies. A recovery reads only `engine`, because a renamed one
may also date from a loss that was repaired long ago. See docs/operate/lost-disks.md.
"""

import shlex
from pathlib import Path

from ...state.datadir.directory import Identity
from ...state.datadir.verification import kept_engines
from ...state.own_records.rebuilt_engine import LOST_DISKS_PAGE
from .reports import NodeReport, ReplicaHealth


def advice_without_data(path: Path, identity: Identity) -> str:
    """What to do with a data directory whose engine is empty or unreadable."""
    if kept := kept_engines(path):
        return _put_back_advice(kept[-1], identity)
    return (
        f"If you have moved an engine out of it, put that back as {path / 'engine'}. Otherwise the node has no data "
        "left: leave it out. If no node has any, move the directories aside, start the nodes with empty ones, and "
        f"restore a backup. See {LOST_DISKS_PAGE}"
    )


def unused_engine_warning(path: Path, identity: Identity, report: NodeReport) -> str:
    """A warning if the directory has a renamed engine that may hold replicas which the report lacks; else empty."""
    kept = kept_engines(path)
    healthy = {replica.group for replica in report.replicas if replica.health is ReplicaHealth.HEALTHY}
    expected = {group for group in report.topology.groups if report.node_id in report.topology.targets_of(group)}
    if not kept or expected <= healthy:
        return ""
    if not healthy:
        return f"the engine of {path} has no replicas. {_put_back_advice(kept[-1], identity)}"
    return (
        f"the engine of {path} lacks {len(expected - healthy)} of its {len(expected)} replicas. {kept[-1]} may have "
        f"them, but is not used. Keep it, and see {LOST_DISKS_PAGE}"
    )


def _put_back_advice(kept: Path, identity: Identity) -> str:
    engine = kept.with_name("engine")
    moves = [(engine, kept.with_name(f"engine.unused-{identity.generation}"))] if engine.exists() else []
    commands = (shlex.join(["mv", str(source), str(target)]) for source, target in [*moves, (kept, engine)])
    return (
        f"The node has kept its earlier engine as {kept}, which may be the newest copy of the data. Put it back, and "
        f"repeat this command: {' && '.join(commands)}"
    )
