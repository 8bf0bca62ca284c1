"""The definitions of declared indexes. index_derivation.py applies them.

An index's *rules* are the numbered version of how its entries are derived. The limits are no settings, because all
nodes must derive the same entries from a record (P15).
"""

import re
from collections.abc import Container, Iterable, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain, count
from math import ceil
from typing import TYPE_CHECKING, Self

from ringhold.api.errors import InvalidRequest, Reason, format_key

from .index_fields import IndexField, invalid_definition

if TYPE_CHECKING:
    from ..filters.parsing import Filter

DEFINITIONS_MAX = 1_024
"""The indexes of a cluster."""
DEFINITION_BYTES = 512
"""A definition counts as one index per this many bytes, which bounds the catalog that every partition stores."""
DEFINITIONS_PER_KEY_MAX = 32
FIELDS_MAX = 4
NAME_BYTES_MAX = 128
PREFIX_BYTES_MAX = 1_024
FILTER_BYTES_MAX = 1_024

FIRST_RULES = 1
LATEST_RULES = 2
"""The versions of the rules of derivation. A definition keeps its version, or its stored entries would be wrong."""
POSITION_RULES = 3
"""The latest rules, except that a number in a path is also a position in an array.

Only an index with such a path gets them, so that all others need no rebuild.
"""
SIGNED_RULES = 4
"""POSITION_RULES, plus a leading "-" for a descending field or "+" for an ascending one.

Under earlier rules the sign is part of the field's name. Only an index with a descending field gets these rules.
"""


@dataclass(frozen=True, slots=True)
class IndexDefinition:
    """An index on fields of the JSON records whose keys start with `prefix`. Raises InvalidRequest.

    If it is `unique`, no two records have the same entry. `rules` is the version of the rules that derive its entries.
    An index with a `filter` is partial: it has only the records that match, and refuses no others.
    """

    name: str
    prefix: bytes
    fields: tuple[IndexField, ...]
    unique: bool = False
    rules: int = LATEST_RULES
    stored_suffix: str = ""
    """What follows the name in the entries of an index that a rebuild has made. Only nodes know it."""
    filter: "Filter | None" = None
    descending: frozenset[int] = frozenset()
    """The positions of the descending fields."""
    places: int = field(init=False, compare=False, repr=False)
    """How much the index counts towards DEFINITIONS_MAX."""
    words_place: int | None = field(init=False, compare=False, repr=False)
    """The position of its `:words` field. Such an index serves nothing but searches in that field."""

    @property
    def filter_text(self) -> str:
        """The canonical JSON of the filter. Empty unless the index is partial."""
        return "" if self.filter is None else self.filter.text

    @property
    def stored_name(self) -> str:
        return self.name + self.stored_suffix

    def __post_init__(self) -> None:
        if not 0 < len(self.name.encode(errors="replace")) <= NAME_BYTES_MAX or re.search("[\ud800-\udfff]", self.name):
            raise InvalidRequest(Reason.INDEX_NAME_INVALID, f"an index name has 1 to {NAME_BYTES_MAX} bytes of UTF-8")
        if len(self.prefix) > PREFIX_BYTES_MAX:
            raise invalid_definition(f"the prefix of an index has at most {PREFIX_BYTES_MAX} bytes")
        if not 0 < len(self.fields) <= FIELDS_MAX:
            raise invalid_definition(f"an index has 1 to {FIELDS_MAX} fields")
        if len(set(self.fields)) < len(self.fields):
            raise invalid_definition(f"index {format_key(self.name.encode())} has a field twice")
        if not FIRST_RULES <= self.rules <= SIGNED_RULES:
            raise invalid_definition(f"this release knows the rules {FIRST_RULES} to {SIGNED_RULES} of indexes")
        assert self.rules >= SIGNED_RULES or not self.descending, "earlier rules have no notation for a direction"
        if self.rules == FIRST_RULES and self.needs_latest_rules:
            features = "filters, :caseless, :words, defaults, earlier names, zones and escapes"
            raise invalid_definition(f"{features} need the rules {LATEST_RULES}")
        if (
            self.filter is not None
            and len(self.filter.text.encode()) - self.filter.transitions_bytes > FILTER_BYTES_MAX
        ):
            raise invalid_definition(f"the filter of an index has at most {FILTER_BYTES_MAX} bytes")
        if self.filter is not None and self.filter.has_pattern:  # nodes may have different Unicode versions (P15)
            raise invalid_definition("the filter of an index takes no $regex: use $prefix, or a field that says it")
        object.__setattr__(self, "words_place", next((at for at, it in enumerate(self.fields) if it.is_words), None))
        self._check_words()
        texts = "".join((self.name, *self.texts))
        size = len(self.prefix) + len(texts.encode(errors="replace"))
        object.__setattr__(self, "places", ceil(size / DEFINITION_BYTES))

    def _check_words(self) -> None:
        if (place := self.words_place) is None:
            return
        if any(each.is_words for each in self.fields[place + 1 :]):
            raise invalid_definition("an index has at most one :words field: give each its own index, and use $or")
        if self.unique:
            raise invalid_definition("an index with :words can't be unique: use :caseless for a whole string")
        if place in self.descending:
            raise invalid_definition("a :words field gives no order, so it can't be descending")

    @property
    def texts(self) -> tuple[str, ...]:
        return self.filter_text, *self.field_texts

    @property
    def field_texts(self) -> tuple[str, ...]:
        """The fields as `parse` reads them under the rules of this index."""
        if self.rules < SIGNED_RULES:
            return tuple(map(str, self.fields))
        return signed_texts(self.fields, self.descending)

    def has_signed_name_among(self, requested: Sequence[str]) -> bool:
        """Whether a request repeats a field such as "-x", whose sign this index reads as part of the name."""
        if self.rules >= SIGNED_RULES:
            return False
        names = {text.partition(":")[0] for text in self.field_texts if needs_sign(text)}
        return any(text.partition(":")[0] in names for text in requested[:FIELDS_MAX])

    def of_one_field(self, place: int) -> Self:
        """An ascending index on all records that reads one field exactly as this index does."""
        return replace(self, prefix=b"", fields=(self.fields[place],), filter=None, descending=frozenset())

    @property
    def needs_latest_rules(self) -> bool:
        return self.filter is not None or any(each.needs_latest_rules for each in self.fields)

    @property
    def has_words(self) -> bool:
        return self.words_place is not None

    @property
    def has_positions(self) -> bool:
        return any(each.has_positions for each in self.fields)

    @property
    def may_share_arrays(self) -> bool:
        """Whether two paths begin with the same name, so that they may lead through one array."""
        return len({each.steps[0].member_names[0] for each in self.fields}) < len(self.fields)

    @classmethod
    def parse(
        cls,
        name: str,
        prefix: bytes,
        fields: Iterable[str],
        unique: bool = False,
        rules: int = LATEST_RULES,
        filter_text: str = "",
    ) -> Self:
        """Creates a definition from fields such as "customer" and "created:datetime"."""
        # Reads at most one field too many, which is enough to refuse them.
        texts = [text for _, text in zip(range(FIELDS_MAX + 1), fields, strict=False)]
        descending: frozenset[int] = frozenset()
        if rules >= SIGNED_RULES:
            descending = frozenset(place for place, text in enumerate(texts) if text.startswith("-"))
            texts = list(map(without_sign, texts))
        parsed = tuple(map(IndexField.parse, texts))
        return cls(name, prefix, parsed, unique, rules, filter=index_filter(filter_text), descending=descending)


def unused_name(name: str, taken: Container[str]) -> str:
    """Numbers the name of a suggested index if another index has it.

    >>> unused_name("by_a", {"by_a", "by_a_2"})
    'by_a_3'
    """
    names = chain([name], (f"{name[:58]}_{number}" for number in count(2)))
    return next(each for each in names if each not in taken)


def without_sign(text: str) -> str:
    return text[1:] if text.startswith(("-", "+")) else text


def needs_sign(text: str) -> bool:
    """Whether a field is descending, or escapes a sign in its name. Then all fields of a request may have signs.

    >>> [needs_sign(each) for each in ("-a", "+-a", "++1", "+1", "a")]
    [True, True, True, False, False]
    """
    return text.startswith(("-", "+-", "++"))


def notation_of(texts: Sequence[str]) -> int:
    """The rules by which to check requested fields before it is known whether an existing index ignores their signs.

    Some fields are valid only with signs, because their options name a parent: "-a.b:a.was=c".
    """
    for text in [each for each in texts[:FIELDS_MAX] if each != without_sign(each)]:
        try:
            IndexField.parse(text)
        except InvalidRequest:
            return SIGNED_RULES
    return LATEST_RULES


def with_resolved_zone(text: str) -> str:
    """Adds the transitions of its named time zone to a field, as a client does before sending it."""
    if ":zone=" not in text:
        return text
    sign = text[0] if notation_of([text]) == SIGNED_RULES else ""
    return sign + str(IndexField.parse(text.removeprefix(sign)))


def signed_texts(fields: Iterable[IndexField], descending: Container[int]) -> tuple[str, ...]:
    """The fields in the notation of SIGNED_RULES, with a "+" only before a name that begins with a sign."""
    texts = []
    for place, text in enumerate(map(str, fields)):
        if place in descending:
            texts.append(f"-{text}")
        else:
            texts.append(text if text == without_sign(text) else f"+{text}")
    return tuple(texts)


def index_filter(text: str) -> "Filter | None":
    """Parses the filter of a partial index. None for an empty string or filter. Raises InvalidRequest."""
    if not text:
        return None
    from ..filters.parsing import parse_filter  # an application without filters starts faster

    parsed = parse_filter(text)
    return None if parsed.is_empty else parsed


def crowded_prefix(prefixes: Iterable[tuple[bytes, str]], within: bytes = b"") -> bytes | None:
    """Finds a prefix `within` another whose keys have too many indexes, which are given as (prefix, name)."""
    from .prefix_table import PrefixTable  # a client does not need it, and starts faster

    table = PrefixTable(each for each in prefixes if each[0].startswith(within) or within.startswith(each[0]))
    # An index and its successor have one name, so they count once.
    return next((each for each in table.prefixes if len({*table.on_key(each)}) > DEFINITIONS_PER_KEY_MAX), None)


def why_outdated(definition: IndexDefinition) -> list[str]:
    """How the answers of an index can differ from those under the latest rules. Each phrase continues "the index ...".

    The list is empty if the index has these rules. Whether an answer does differ depends on the records.
    """
    reasons = []
    if definition.rules == FIRST_RULES:
        reasons.append("misses records with NaN, Infinity, a lone surrogate or a byte order mark")
        if definition.may_share_arrays:
            reasons.append("combines the fields of different objects in one array")
    if definition.rules < POSITION_RULES and definition.has_positions:
        reasons.append("reads no position in an array")
    return reasons
