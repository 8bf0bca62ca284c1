"""The stored tallies of quotas. Their checksum is right."""

from fuzz.targets.stored_records import engine_with

from ringhold.node.state.own_records.saved_usage import USAGE_COUNTER_PREFIX, load_usage_counters


def check(data: bytes) -> None:
    """Each is read, or reported as damaged."""
    reported = []
    (tally,) = load_usage_counters(engine_with(USAGE_COUNTER_PREFIX + b"start", data), reported.append).values()
    assert (tally is None) == bool(reported)
