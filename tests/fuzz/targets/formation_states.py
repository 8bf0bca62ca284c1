"""What a node that looks for a cluster receives from others: their formation states, and a request to pin a level."""

import asyncio
import json
from contextlib import suppress

from fuzz.choices import Choices
from support.gossip import member

from ringhold.gossip.core.wire import WireError, decode, encode
from ringhold.node.cluster.membership.feature_levels import FeatureLevels
from ringhold.node.cluster.membership.formation import FormationState, decide, decide_after_engine_loss
from ringhold.ring.topology import FEATURE_LEVEL, FEATURE_LEVEL_MIN


def state(node_id: str) -> FormationState:
    return FormationState(member(node_id).node, "c", "", 0, 2, 8, 3, "0123456789abcdef", FEATURE_LEVEL)


OWN = state("a")
OTHER = json.loads(encode(state("b")))


async def pin_level(level: int) -> None:
    assert FEATURE_LEVEL_MIN <= level <= FEATURE_LEVEL, "a node must be able to open its own data directory"


LEVELS = FeatureLevels(node_id="a", level_max=FEATURE_LEVEL, pin_level=pin_level, transport=None)


def check(data: bytes) -> None:
    """Each state is refused with WireError, or a decision follows. Only a supported level is pinned."""
    choices = Choices(data)
    answers = {"a.example:50052": OWN}
    try:
        answers["b.example:50052"] = decode(choices.json_text(OTHER), FormationState)
    except WireError:
        return
    for own in (OWN, answers["b.example:50052"]):
        decide(own, list(answers), answers)
        decide_after_engine_loss("c1", answers)
    with suppress(WireError):
        asyncio.run(LEVELS.handle_pin_request(choices.json_text({"node_id": "a", "level": FEATURE_LEVEL})))
