"""What tests pass to a part of a node that they do not observe."""


def ignore(event: object) -> None:
    """A handler of events that does nothing."""


def ignore_log(event: str, /, **figures: object) -> None:
    """An `EventLog` that does nothing."""


async def ignore_level(feature_level: int) -> None:
    """The `pin_level` of a node without a data directory."""
