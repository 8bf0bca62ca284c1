"""An object with many members is decoded in pieces, with the result of decoding it at once."""

import json

import msgspec
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from ringhold.core.language.documents import json_texts
from ringhold.core.language.documents.json_texts import MEMBERS_AT_ONCE_MAX, members_of
from ringhold.core.language.documents.merge_patch import Patcher
from ringhold.core.language.slicing import finished
from ringhold.node.state.reading.projection import chosen_by, project_row
from ringhold.node.state.statemachine.encoding import StoredRecord, decode_row

decode_at_once = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode

TEXTS = st.text('a,:"\\[]{}é', max_size=4)
VALUES = st.recursive(st.none() | TEXTS, lambda each: st.lists(each) | st.dictionaries(TEXTS, each), max_leaves=8)
OBJECTS = st.lists(st.tuples(TEXTS, VALUES), max_size=6).map(
    lambda members: "{%s}" % " ,".join(f"{json.dumps(name)}:{json.dumps(value)}" for name, value in members)  # noqa: UP031
)
"""A name may be repeated."""


def outcome_of(decode, text):
    try:
        return [(name, bytes(value)) for name, value in decode(text).items()]
    except msgspec.DecodeError, UnicodeDecodeError:
        return None


@pytest.mark.long
@given(OBJECTS, st.integers(0, 100), st.sampled_from(["", "", "", *',"{}[]\\']), st.integers(1, 12))
@example('{"a":1}', 6, ",", 1)
@example('{"a":1}', 1, ",", 1)
@example('{"a":1,"b":2}', 6, ",", 1)
def test_pieces_give_the_same_members_in_the_same_order(text, position, inserted, piece_bytes):
    """And they refuse the same broken texts."""
    text = (text[:position] + inserted + text[position:]).encode()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(json_texts, "MEMBERS_AT_ONCE_MAX", 0)
        patch.setattr(json_texts, "PIECE_BYTES", piece_bytes)
        assert outcome_of(lambda text: finished(members_of(text)), text) == outcome_of(decode_at_once, text)


@pytest.mark.parametrize("member", [b"0", b'[",",{"a":0,"b":0}]'])
def test_patches_and_projections_pause_within_an_object(monkeypatch, member):
    """No step decodes more members than an object that is decoded at once can have."""
    value = b"{%b}" % b",".join(b'"%x":%b' % (number, member) for number in range(2 * MEMBERS_AT_ONCE_MAX))
    decoded = [0]

    def counting(text):
        decoded[-1] += len(members := decode_at_once(text))
        return members

    def run(steps):
        try:
            while True:
                next(steps)
                decoded.append(0)
        except StopIteration as end:
            return end.value

    monkeypatch.setattr(json_texts, "_decode_members", counting)
    assert run(Patcher().patched_sliced(value, b'{"p":1}', {})) == value[:-1] + b',"p":1}'
    projected = run(project_row(StoredRecord(value, 1, 1).encode(), chosen_by(["7fff"])))
    assert decode_row(projected).value == b'{"7fff":%b}' % member
    assert sum(decoded) == 4 * MEMBERS_AT_ONCE_MAX + 1
    assert max(decoded) < MEMBERS_AT_ONCE_MAX
