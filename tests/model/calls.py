"""What all calls of the model test have in common. Each kind says how it is drawn, sent, and answered by the model."""

from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import MISSING, dataclass, field, fields
from typing import Any, ClassVar, NamedTuple, Self

from ringhold import AsyncClient, Record, RingholdError, TransactionResult

from .reference import Model, Refused, Version, rank
from .worlds import Palette, World

CANCELLED = "cancelled"
"""The result of a call that its caller has given up. It may take effect or not."""

NO_VERSION = 2**60


class Failure(NamedTuple):
    reason: str
    current_version: int | None = None


@dataclass
class Session:
    """What the program that makes the calls knows and holds."""

    client: AsyncClient
    anchors: dict[bytes, int] = field(default_factory=dict)
    """By key."""
    versions: dict[bytes, list[int]] = field(default_factory=dict)
    """Those that each key had between the steps so far."""
    watches: dict[int, Any] = field(default_factory=dict)
    followed: tuple[Any, list[dict[bytes, Any]]] | None = None
    """The last stored instant of a journal, with the records of each partition."""


class Part(NamedTuple):
    """Something that happens in one instant during a call: the model's answer, and the result that it must fit."""

    expect: Callable[[Model], Any]
    result: Any


@dataclass(frozen=True, repr=False)
class Call(ABC):
    """Its fields are plain data, so that it can be printed, and repeated without the calls before it."""

    weight: ClassVar[float] = 1
    """How often it is drawn, relative to the others in its list."""
    seconds_max: ClassVar[float] = 0.5
    """How long it may take on fast disks. Without faults, only a lock that was left behind delays a call so much."""

    @classmethod
    @abstractmethod
    def draw(cls, palette: Palette) -> Self: ...

    @abstractmethod
    async def send(self, session: Session) -> Any:
        """Make the call with the public client. Raises RingholdError."""

    @abstractmethod
    def expect(self, model: Model, world: World) -> Any:
        """Change the model, and return the result as `plain` would. Raises Refused, which undoes the changes."""

    def parts(self, result: Any, world: World) -> list[list[Part]]:
        """The sequences of parts, between which there is no order. Most calls have one part."""
        return [[Part(lambda model: self.answer(model, world), result)]]

    def answer(self, model: Model, world: World) -> Any:
        """The same as `expect`, but a refusal is returned, and unique indexes are checked."""
        attempt = model.copy()
        try:
            result = self.expect(attempt, world)
            if attempt.records != model.records and attempt.has_duplicates():
                raise Refused("DUPLICATE_VALUE")
        except Refused as refused:
            version = refused.current_version
            if isinstance(version, Version) and version.write >= len(model.versions.get(version.key, ())):
                refused.current_version = None  # it is that of an earlier operation, which is undone too
            return refused
        vars(model).update(vars(attempt))
        return result

    @property
    def waits_for_expiries(self) -> bool:
        """Whether the model knows its result only if no record expires during the call."""
        return False

    def __repr__(self) -> str:
        given = [(each, getattr(self, each.name)) for each in sorted(fields(self), key=lambda each: each.kw_only)]
        shown = [
            repr(value) if each.default is MISSING else f"{each.name}={value!r}"
            for each, value in given
            if value != each.default
        ]
        return f"{type(self).__name__}({', '.join(shown)})"


def plain(result: Any) -> Any:
    """A result of the client in the form in which the model answers."""
    match result:
        case RingholdError():
            version = result.details.get("current_version")
            return Failure(str(result.reason), None if version is None else int(version))
        case Record():
            explicit = sorted(
                (name, rank(value)) for name, values in result.decoded_indexes.items() for value in values
            )
            return result.value, result.version, result.create_version, tuple(explicit), result.ttl_s
        case TransactionResult():
            return result.succeeded, plain(result.results)
        case list() | tuple():
            return tuple(map(plain, result))
    return result
