"""Loads the pickles of earlier releases, which task queues and caches keep over an upgrade.

A frozen dataclass with slots is pickled as a list of its values. Python assigns them in order, and leaves the fields
that were added since then without a value, so that every later use of the object fails.
"""

from collections.abc import Mapping
from dataclasses import MISSING, fields
from typing import Any, TypeVar

Class = TypeVar("Class", bound=type)

CONDITIONS = ("if_absent", "if_present", "if_version")
INSERTED_FIELDS: Mapping[tuple[str, int], tuple[str, ...]] = {
    ("Set", 5): CONDITIONS,
    ("Delete", 3): CONDITIONS,
    ("ClientConfig", 19): ("no_quorum_backoff_s", "watch_silence_s_max", "use_proxy"),
    ("RestoreOptions", 6): ("at", "to_prefix", "only_missing", "ttl"),
}
"""The fields that were inserted before the end of a class, by its name and the number of fields that it had before."""


def loads_earlier_pickles(kind: Class) -> Class:
    """Decorates a public dataclass that has gained fields. It goes above `@dataclass`, which sets `__setstate__`."""
    kind.__setstate__ = load_fields  # type: ignore[attr-defined]
    return kind


def load_fields(instance: Any, values: list[Any]) -> None:
    """Restores a pickled dataclass. The fields that its release lacked get their defaults."""
    inserted = INSERTED_FIELDS.get((type(instance).__name__, len(values)), ())
    given = iter(values)
    for each in fields(instance):
        value = each.default if each.name in inserted else next(given, each.default)
        if value is not MISSING:
            object.__setattr__(instance, each.name, value)
