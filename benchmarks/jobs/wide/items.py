"""The records and indexes of the wide stage."""

import random
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any, NamedTuple, TypeAlias
from uuid import UUID

Item: TypeAlias = dict[str, Any]
Items: TypeAlias = dict[str, Item]
"""Records by their key, which is also their field `id`."""

TIMEOUT_S = 120.0
CITIES = 10
KINDS = 50
TAGS = [f"t{number}" for number in range(100)]
AMOUNTS = 10_000
NOTE_BYTES = {40: 90, 1_000: 9, 10_000: 1}
"""The sizes of the field `note`, each with its percentage of the records."""


class Index(NamedTuple):
    name: str
    fields: tuple[str, ...]
    is_unique: bool = False
    is_multikey: bool = False


BY_CITY = Index("by_city", ("city",))
BY_KIND_AND_AMOUNT = Index("by_kind_and_amount", ("kind", "amount"))
BY_TAG = Index("by_tag", ("tags",), is_multikey=True)
BY_SERIAL = Index("by_serial", ("serial",), is_unique=True)


def item_of(number: int) -> Item:
    """A third of the keys ascend, a third are random, and a third are long paths with common beginnings."""
    rng = random.Random(number)
    keys = f"{number:08}", str(UUID(int=rng.getrandbits(128))), f"tenants/{rng.randrange(20)}/{'deep/' * 12}{number}"
    (note_bytes,) = rng.choices(list(NOTE_BYTES), list(NOTE_BYTES.values()))
    return {
        "id": keys[number % len(keys)],
        "serial": f"{rng.getrandbits(40):010x}{number}",
        "city": f"c{number % CITIES}",
        "kind": rng.randrange(KINDS),
        "amount": rng.randrange(AMOUNTS),
        "tags": rng.sample(TAGS, 3),
        "note": rng.randbytes(note_bytes // 2).hex(),
    }


def by_key(items: Iterable[Item]) -> Items:
    return {each["id"]: each for each in items}


def chunks_of[T](values: Iterable[T], size: int) -> Iterator[list[T]]:
    rest = iter(values)
    while chunk := list(islice(rest, size)):
        yield chunk
