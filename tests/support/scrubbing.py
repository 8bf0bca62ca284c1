"""The checks of a scrub on one replica, without its throttle and its repairs."""

from ringhold.node.scrub.checks import RecordCount, check_group
from ringhold.node.storage.engine import Engine


def damage_in(engine: Engine, group: int) -> list[str]:
    steps = check_group(engine.snapshot, lambda: 0.0, group, RecordCount())
    return [finding.description for step in steps for finding in step.findings]
