"""The definitions of declared indexes. index_derivation.py applies them.

The limits are no settings, because all nodes must derive the same entries from a record (P15).
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Self

from ...errors import InvalidRequest, Reason, format_key
from ..filters.parsing import Filter
from .index_fields import IndexField, invalid_definition

DEFINITIONS_MAX = 32
FIELDS_MAX = 4
NAME_BYTES_MAX = 128
PREFIX_BYTES_MAX = 1_024

FIRST_RULES = 1
LATEST_RULES = 2
"""The versions of the rules of derivation. A definition keeps its version, or its stored entries would be wrong."""
LATEST_RULES_LEVEL = 3
"""The feature level from which all nodes know the latest rules."""


@dataclass(frozen=True, slots=True)
class IndexDefinition:
    """An index on fields of the JSON records whose keys start with `prefix`. Raises InvalidRequest.

    If it is `unique`, no two records have the same entry. `rules` is the version of the rules that derive its entries.
    """

    name: str
    prefix: bytes
    fields: tuple[IndexField, ...]
    unique: bool = False
    rules: int = LATEST_RULES
    stored_suffix: str = ""
    """What follows the name in the entries of an index that a rebuild has made. Only nodes know it."""
    filter: Filter | None = None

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
        if not FIRST_RULES <= self.rules <= LATEST_RULES:
            raise invalid_definition(f"this release knows the rules {FIRST_RULES} to {LATEST_RULES} of indexes")
        if self.rules == FIRST_RULES and any(field.needs_latest_rules for field in self.fields):
            raise invalid_definition(f"defaults, earlier names, zones and escapes need the rules {LATEST_RULES}")

    @property
    def may_share_arrays(self) -> bool:
        """Whether two paths begin with the same name, so that they may lead through one array."""
        return len({field.steps[0].member_names[0] for field in self.fields}) < len(self.fields)

    @classmethod
    def parse(
        cls, name: str, prefix: bytes, fields: Iterable[str], unique: bool = False, rules: int = LATEST_RULES
    ) -> Self:
        """Creates a definition from fields such as "customer" and "created:datetime"."""
        texts = [text for _, text in zip(range(FIELDS_MAX + 1), fields, strict=False)]
        return cls(name, prefix, tuple(map(IndexField.parse, texts)), unique, rules)


def why_outdated(definition: IndexDefinition) -> list[str]:
    """How the answers of an index can differ from those under the latest rules. Each phrase continues "the index ...".

    The list is empty if the index has these rules. Whether an answer does differ depends on the records.
    """
    if definition.rules == LATEST_RULES:
        return []
    reasons = ["misses records with NaN, Infinity, a lone surrogate or a byte order mark"]
    if definition.may_share_arrays:
        reasons.append("combines the fields of different objects in one array")
    return reasons
