"""Real records for the console: the named characters of the Unicode Character Database, as Python has it."""

import json
import sys
import unicodedata
from collections.abc import Iterator
from itertools import islice

from ringhold import Client
from ringhold.api.client import Set

BATCH_RECORDS = 500


def characters() -> Iterator[Set]:
    """Keys such as `unicode/Lu/00041` have the general category and the code point."""
    for code in range(sys.maxunicode + 1):
        sign = chr(code)
        if name := unicodedata.name(sign, ""):
            category = unicodedata.category(sign)
            fields = {"sign": sign, "name": name, "code": code, "category": category}
            fields |= {"width": unicodedata.east_asian_width(sign), "mirrored": bool(unicodedata.mirrored(sign))}
            fields |= {"combining": unicodedata.combining(sign), "numeric": unicodedata.numeric(sign, None)}
            if parts := unicodedata.decomposition(sign).split():
                fields["decomposition"] = parts
            yield Set(f"unicode/{category}/{code:05X}", json.dumps(fields, ensure_ascii=False))


def add_characters(client: Client, count: int) -> None:
    client.create_index("by_class", prefix="unicode/", fields=["combining", "code"])
    sets = islice(characters(), count)
    while batch := list(islice(sets, BATCH_RECORDS)):
        assert not [result for result in client.batch(batch) if isinstance(result, Exception)]
