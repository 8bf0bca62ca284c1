"""The fake of `EngineProgress`, for engines without sequence numbers."""

from dataclasses import dataclass

from ringhold.node.state.storage.synced_position import NO_POSITION, EnginePosition


@dataclass(frozen=True, slots=True)
class FixedProgress:
    opened: EnginePosition = NO_POSITION
    synced: EnginePosition = NO_POSITION
