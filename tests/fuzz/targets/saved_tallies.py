"""The stored tallies of quotas. Their checksum is right."""

from fuzz.targets.stored_records import engine_with

from ringhold.node.own_records.saved_tallies import TALLY_PREFIX, load_tallies


def check(data: bytes) -> None:
    """Each is read, or reported as damaged."""
    reported = []
    (tally,) = load_tallies(engine_with(TALLY_PREFIX + b"start", data), reported.append).values()
    assert (tally is None) == bool(reported)
