"""The text of a search, and after the first line feed the JSON of the field that it is for."""

import json
from contextlib import suppress

from ringhold.api.errors import InvalidRequest
from ringhold.core.language.filters.conditions import Words
from ringhold.core.language.filters.parsing import parse_filter
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.indexes.index_derivation import Deriver, NotIndexable
from ringhold.core.language.indexes.words import ENTRY_BYTES_MAX, word_value, words_of
from ringhold.node.state.statemachine.encoding import encode_derived, is_valid_derived

DERIVER = Deriver([IndexDefinition.parse("i", b"", ["a:words"])])


def check(data: bytes) -> None:
    """A record that matches a search has an entry for each of its words, and a text is found by itself."""
    first, _, field = data.partition(b"\n")
    text = first.decode(errors="replace")
    words = words_of(text)
    assert words == words_of(" " * 1_020 + text)  # it is cut into pieces at another place
    with suppress(InvalidRequest, NotIndexable):
        wanted = parse_filter(json.dumps({"a": {"$words": text}}))
        assert isinstance(wanted.root, Words)
        assert words_of(" ".join(words)) == words
        own = json.dumps({"a": text}).encode()
        assert wanted.matches(own)
        for value in (own, b'{"a":%b}' % field):
            entries = DERIVER.entries(b"k", value)
            assert is_valid_derived(encode_derived(entries))
            assert all(0 < len(each) <= ENTRY_BYTES_MAX for _, each in entries)
            assert not wanted.matches(value) or {("i", word_value(each)) for each in words} <= set(entries)
