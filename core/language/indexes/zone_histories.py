"""The transitions of a named time zone: read from this machine's database, and encoded as text for other machines.

The text is base64url of MessagePack: [rule, offsets, steps, places]. A step is the seconds since the previous
transition, or since 1970. `places` has a byte for each: the place in `offsets` of the offset after it. The first offset
holds before all transitions, and the rule after them. Catalogs and backups store the text, so its meaning is fixed.
"""

import struct
import zoneinfo
from base64 import urlsafe_b64encode
from bisect import bisect_left, bisect_right
from dataclasses import dataclass
from functools import cached_property
from importlib.resources import files
from importlib.util import find_spec
from itertools import accumulate, pairwise
from pathlib import Path
from typing import Self

import msgspec
from xxhash import xxh32_hexdigest

from ..documents.base64url import decode_base64url

DAY_S = 86_400
EARLIEST_S = -(2**35)
LATEST_S = 2**35
"""The years 881 and 3058. Some files begin with a transition at the Big Bang."""

_HEADER = struct.Struct(">4sc15x6L")
_TYPE = struct.Struct(">lxx")


@dataclass(frozen=True)
class ZoneHistory:
    """A zone's changes at `moments_s` since 1970. `offsets_s` has the offset before each, and after the last.

    From the last on, `rule` holds, which has the form of the variable TZ.
    """

    moments_s: tuple[int, ...]
    offsets_s: tuple[int, ...]
    rule: str

    @classmethod
    def decode(cls, text: str) -> Self:
        """The inverse of `encode`. Raises ValueError."""
        try:
            packed = decode_base64url(text)
            rule, offsets, steps, places = msgspec.msgpack.decode(packed, type=tuple[str, list[int], list[int], bytes])
            history = cls(tuple(accumulate(steps)), tuple(offsets[place] for place in (0, *places)), rule)
        except ValueError, IndexError, msgspec.DecodeError:
            raise ValueError("its transitions can't be read: give only its name") from None
        is_ordered = all(before < after for before, after in pairwise((EARLIEST_S, *history.moments_s, LATEST_S)))
        if not (steps and is_ordered and len(steps) == len(places) and all(abs(each) < DAY_S for each in offsets)):
            raise ValueError("its transitions are impossible: give only its name")
        return history

    def encode(self) -> str:
        offsets = list(dict.fromkeys(self.offsets_s))
        steps = [after - before for before, after in pairwise((0, *self.moments_s))]
        places = bytes(map(offsets.index, self.offsets_s[1:]))
        return urlsafe_b64encode(msgspec.msgpack.encode([self.rule, offsets, steps, places])).decode().rstrip("=")

    @cached_property
    def digest(self) -> str:
        """A hash of the history since 1970. Before that, builds of one release of the database differ."""
        first = bisect_left(self.moments_s, 0)
        return xxh32_hexdigest(msgspec.msgpack.encode([self.rule, self.moments_s[first:], self.offsets_s[first:]]))

    def offset_at(self, moment_s: int) -> int | None:
        """The offset at a moment. None if the rule decides."""
        return self._offset_after(bisect_right(self.moments_s, moment_s))

    def offset_of_local(self, local_s: int) -> int | None:
        """The offset of a local time, or None. One that occurs twice or never has the offset before the change."""
        return self._offset_after(bisect_right(self._local_moments_s, local_s))

    def _offset_after(self, transitions: int) -> int | None:
        return self.offsets_s[transitions] if transitions < len(self.moments_s) else None

    @cached_property
    def _local_moments_s(self) -> list[int]:
        return [moment + max(around) for moment, around in zip(self.moments_s, pairwise(self.offsets_s), strict=True)]


def read_history(name: str) -> ZoneHistory | None:
    """Reads the file that `zoneinfo` would, which keeps the transitions to itself. Raises ValueError."""
    packaged = [files("tzdata") / "zoneinfo"] if find_spec("tzdata") else []
    try:
        for directory in (*map(Path, zoneinfo.TZPATH), *packaged):
            if (file := directory.joinpath(name)).is_file():
                return _history_in(file.read_bytes())
    except (OSError, IndexError, struct.error) as error:
        raise ValueError("its file in the database of zones can't be read") from error
    return None


def _history_in(file: bytes) -> ZoneHistory:
    """TZif (RFC 8536) has its data twice: with times of 32 bits, and then of 64."""
    magic, version, utc_flags, standard_flags, leaps, moments, types, characters = _HEADER.unpack_from(file)
    if magic != b"TZif" or version < b"2" or leaps:
        raise ValueError("its file is no TZif of version 2 or later without leap seconds")
    # Skips the first copy, in which a transition has four bytes of time and one of type.
    start = _HEADER.size + 5 * moments + _TYPE.size * types + characters + standard_flags + utc_flags
    *_, moments, types, _ = _HEADER.unpack_from(file, start)
    layout = f">{moments}q{moments}s{_TYPE.size * types}s"
    *moments_s, places, described = struct.unpack_from(layout, file, start + _HEADER.size)
    offsets = [offset for (offset,) in _TYPE.iter_unpack(described)]
    offsets_s = [offsets[place] for place in (0, *places)]
    first = bisect_right(moments_s, EARLIEST_S)
    return ZoneHistory(tuple(moments_s[first:]), tuple(offsets_s[first:]), file.rsplit(b"\n", 2)[1].decode())
