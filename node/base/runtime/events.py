"""The interface through which the components of a node log events."""

from typing import Protocol


class EventLog(Protocol):
    """Logs the events of a component. Tests pass their own implementation."""

    def __call__(self, event: str, /, **figures: object) -> None:
        """Log an event with its fields."""
