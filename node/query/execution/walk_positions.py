"""The position of a walk (key_walk.py), and the form that it has in the tokens of DeleteMatches."""

from collections.abc import Sequence
from typing import Annotated

import msgspec

from ....api._internal.wire.positions import Natural


class WalkPosition(msgspec.Struct, array_like=True, frozen=True):
    """The first `done` groups of a plan have been passed, and in the next `span` the keys up to `last_key`.

    `must_scan`: these groups have more matches in the index than one read returns.
    """

    done: Annotated[int, msgspec.Meta(ge=0)]
    span: Annotated[int, msgspec.Meta(ge=1)]
    last_key: bytes = b""
    must_scan: bool = False

    def after_groups(self) -> "WalkPosition":
        return WalkPosition(self.done + self.span, self.span)


class SweepPosition(msgspec.Struct, array_like=True, frozen=True):
    """A `walk`, after the four fields by which a gateway of release 0.3.0 continues it. Its own tokens have only those.

    `done` counts the passed groups, and `span` those that the next read asks. With a span of 0 the next group is
    scanned: the keys after `last_key` under the prefix with the number `prefix`, and then the later prefixes.
    Each translation may go back, and never skips a key. A deletion does not mind meeting a key twice.
    """

    done: Natural
    span: Natural
    prefix: Natural = 0
    last_key: bytes = b""
    walk: WalkPosition | None = None

    @classmethod
    def of(cls, walk: WalkPosition, prefixes: Sequence[bytes]) -> "SweepPosition":
        if not walk.must_scan or walk.span > 1:
            return cls(walk.done, walk.span, walk=walk)
        left = (place for place, each in enumerate(prefixes) if each >= walk.last_key[: len(each)])
        return cls(walk.done, 0, next(left, len(prefixes)), walk.last_key, walk)

    def as_walk(self, prefixes: Sequence[bytes]) -> WalkPosition:
        if self.walk is not None:
            return self.walk
        if self.span:
            return WalkPosition(self.done, self.span)
        before = [each[:-1] for each in prefixes[self.prefix :]]
        if not before:
            return WalkPosition(self.done + 1, 1)
        return WalkPosition(self.done, 1, min([self.last_key or before[0], *before[1:]]), must_scan=True)
