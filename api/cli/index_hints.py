"""Notes about names that are probably mistyped. The cluster accepts them: records may come later, or lack a field."""

import json
from collections.abc import Iterator, Sequence
from contextlib import suppress
from difflib import get_close_matches
from typing import TYPE_CHECKING

from ...core.language.values.paths import escaped_name
from ...core.text.listing import count_text
from ..errors import RingholdError
from ..views.errors import print_note
from ..views.output import printable

if TYPE_CHECKING:
    from ..client import Client, DeclaredIndex

SAMPLE_RECORDS = 50
HINT_TIMEOUT_S = 2.0


def note_unknown_fields(client: "Client", index: "DeclaredIndex") -> None:
    """Compares a definition with the first records under its prefix."""
    from ...core.wire.declared_indexes import definition_of

    prefix = index.prefix
    with suppress(RingholdError):  # the index is declared, and a hint must not make the command fail
        records = list(client.scan(prefix=prefix, limit=SAMPLE_RECORDS, timeout=HINT_TIMEOUT_S))
        if not records:
            print_note(f"note: no key starts with '{printable(prefix)}' yet")
            return
        known: set[str] = set()
        for record in records:
            with suppress(ValueError, RecursionError):  # a value that is no JSON has no fields
                known.update(paths_in(json.loads(record.value)))
        for field in definition_of(index).fields:
            path = field.path
            if path not in known and not field.has_substitutes:
                hint = "; repeat --field for each field" if "," in path else did_you_mean(path, sorted(known))
                print_note(f"note: the field {path!r} is not in the first {count_text(len(records), 'record')}{hint}")


def note_empty_build(index: "DeclaredIndex") -> None:
    from ...core.wire.declared_indexes import empty_build_text

    if index.built_empty:
        print_note(f"note: {empty_build_text(index)}")


def paths_in(value: object, above: str = "") -> Iterator[str]:
    """The dotted paths of all fields of a JSON value.

    >>> list(paths_in({"a": [{"b": 1}], "c": None}))
    ['a', 'a.b', 'c']
    """
    if isinstance(value, list):
        for element in value:
            yield from paths_in(element, above)
    elif isinstance(value, dict):
        for name, inner in value.items():
            yield above + escaped_name(name)
            yield from paths_in(inner, f"{above}{escaped_name(name)}.")


def did_you_mean(wrong: str, known: Sequence[str]) -> str:
    return "".join(f"; did you mean {each!r}?" for each in get_close_matches(wrong, known, n=1))
