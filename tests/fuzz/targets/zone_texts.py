"""A zone as a caller writes it, and the transitions after a name."""

from base64 import urlsafe_b64encode
from datetime import UTC, datetime

from ringhold.core.language.indexes.time_zones import TimeZone, abbreviated


def check(data: bytes) -> None:
    """A zone is refused, or its text means the same again, and it has an offset at all times."""
    for text in (data.decode(errors="surrogateescape"), "Any~" + urlsafe_b64encode(data).decode().rstrip("=")):
        abbreviated(f"zone={text}")
        try:
            zone = TimeZone.parse(text)
        except ValueError:
            continue
        assert TimeZone.parse(zone.text) == zone
        for year in (2, 1970, 2026, 9998):
            moment = datetime(year, 7, 1, tzinfo=UTC)
            zone.offset_at(moment)
            zone.localized(moment.replace(tzinfo=None))
