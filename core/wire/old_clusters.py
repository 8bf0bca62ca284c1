"""Refuses a cluster whose feature level is below the minimum. See docs/operate/upgrade.md.

Protobuf ignores unknown fields, so the nodes of such a cluster could drop a condition or a filter without an error.
"""

from ...api.errors import Reason, RingholdError, error_for

CLUSTER_LEVEL_MIN = 9
"""`FEATURE_LEVEL_MIN` of ring/topology.py, which a client starts faster without. A test compares the two."""

OLDEST_RELEASE = "0.12.0"
"""The first release that supports that level."""


def check_level(feature_level: int) -> None:
    """Raises Unsupported for a level below the minimum."""
    if feature_level < CLUSTER_LEVEL_MIN:
        raise level_too_low(feature_level)


def level_too_low(feature_level: int) -> RingholdError:
    """The refusal of a cluster. The level is 0 if its nodes are too old to report one."""
    has = f"has level {feature_level}" if feature_level else "has a lower one"
    message = (
        f"this client needs feature level {CLUSTER_LEVEL_MIN}, and the cluster {has}, so nothing was changed. "
        f"If `ringhold status` shows {OLDEST_RELEASE} or later on all nodes, run `ringhold cluster upgrade`. "
        "Otherwise use the client of the nodes' release, or stop all nodes, copy their directories and start them "
        "with this release (docs/operate/upgrade.md)"
    )
    details = {"needed_level": str(CLUSTER_LEVEL_MIN), "feature_level": str(feature_level)}
    return error_for(Reason.FEATURE_NOT_ENABLED, message, details)
