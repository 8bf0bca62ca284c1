"""Remembers which keys had a queue of tickets when they were last read, so that a transaction on them takes its turn.

A `Record` does not carry this, because it is no property of the record. See tickets.py.
"""

KEYS_MAX = 1_024
"""With more, all are forgotten. That costs a transaction at most one run in vain."""


class QueuedKeys:
    """Shared by all calls of a client. `last_tickets` is empty unless there is contention."""

    def __init__(self) -> None:
        self.last_tickets: dict[bytes, int] = {}

    def observe(self, key: bytes, last_ticket: int) -> None:
        """Records the `last_ticket` of a GetResponse."""
        if not last_ticket:
            self.last_tickets.pop(key, None)
            return
        if len(self.last_tickets) >= KEYS_MAX:
            self.last_tickets.clear()
        self.last_tickets[key] = last_ticket

    def last_ticket(self, key: bytes) -> int:
        """0 if the key had no queue."""
        return self.last_tickets.get(key, 0)
