"""The checks of a scrub on one replica, without its throttle and its repairs."""

from ringhold.node.cluster.scrub.group_checks import check_group
from ringhold.node.cluster.scrub.steps import CheckContext
from ringhold.node.cluster.scrub.sweep import Sweep
from ringhold.node.state.storage.engine import Engine


def steps_of(check, engine: Engine, *arguments, now=lambda: 0.0):
    checking = CheckContext(engine.snapshot, now)
    running = check(checking, *arguments)
    return iter(lambda: checking.next_step(running), None)


def damage_in(engine: Engine, group: int) -> list[str]:
    steps = steps_of(check_group, engine, Sweep(group))
    return [finding.description for step in steps for finding in step.findings]
