"""Folded texts are stored (P15), so they are the same in every version of Python, and for ever."""

import json
import sys
import unicodedata
from hashlib import sha256

import pytest
from hypothesis import given
from hypothesis import strategies as st
from model import filters

from ringhold import InvalidRequest
from ringhold.core.language.filters.parsing import parse_filter
from ringhold.core.language.indexes import caseless
from ringhold.core.language.indexes.caseless import folded
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.indexes.index_derivation import Deriver, NotIndexable
from ringhold.core.language.indexes.index_values import encode_index_value

LIGHTEST_MARK = "\u0334"
HEAVIEST_MARK = "\u035d"
"""But for U+0345, which becomes a letter. Between these two, any other combining mark changes its place."""

LETTERS = "aAzßẞİ\u0131ΣςǰᾳΐÅÅéﬁ²\uff21한\ufdfa\u0f73😀"
MARKS = "\u0301\u0323\u0327\u0334\u0344\u0345"
texts = st.text(LETTERS + MARKS, max_size=12) | st.text(LETTERS[:2] + MARKS, min_size=60, max_size=200)
DERIVER = Deriver([IndexDefinition.parse("i", b"", ["a:caseless"])])


@pytest.mark.long
@pytest.mark.ci_variants("among marks")
@pytest.mark.parametrize(
    ("form", "end", "digest"),
    [
        ("{}\N{ZERO WIDTH JOINER}", sys.maxunicode + 1, "064dab60f71fe6d23ce89800fe7b564e"),
        pytest.param(
            f"x{HEAVIEST_MARK}{{}}{LIGHTEST_MARK}", 0x20000, "037e0c409861c7848d3e24aa504888c7", marks=pytest.mark.long
        ),
    ],
    ids=["alone", "among marks"],
)
def test_no_code_point_is_ever_folded_otherwise(form, end, digest):
    """The digests are those of Unicode 14. If a new version of Python fails, refuse it, and never change a digest."""
    text = "".join(map(form.format, map(chr, range(end))))
    result = folded(text)
    assert sha256(result.encode(errors="surrogatepass")).hexdigest()[:32] == digest


@pytest.mark.long
def test_each_code_point_is_folded_only_once():
    text = "\N{ZERO WIDTH JOINER}".join(map(chr, range(0x30000)))
    result = folded(text)
    is_final = folded(result) == result
    assert is_final


def test_later_characters_stay_as_they_are():
    """Unicode 15 decomposes the first and reorders the second, and Unicode 16 has a lower case of the third."""
    later = f"\U0001e030{HEAVIEST_MARK}\U00010efd\ua7cb"
    assert folded(f"A{later}A") == f"a{later}a"


@pytest.mark.long
@given(texts)
def test_case_and_form_do_not_count(text):
    """Long runs of marks are sorted as `normalize` does it. A folded value can be sent back in a query."""
    result = folded(text)
    assert result == filters.folded(text) == folded(result)
    assert len(result) >= len(text)
    assert {folded(unicodedata.normalize(form, text)) for form in ("NFC", "NFD")} == {result}


@pytest.mark.long
@given(texts, st.sampled_from(LETTERS.replace("\u0f73", "")), texts)
def test_a_prefix_stays_one_unless_a_mark_follows_it(prefix, letter, rest):
    assert folded(prefix + letter + rest).startswith(folded(prefix))


def test_a_long_run_of_marks_is_never_given_to_normalize(monkeypatch):
    """Its sort takes quadratic time."""
    lengths = []

    def normalize(form, text):
        lengths.append(len(text))
        return unicodedata.normalize(form, text)

    monkeypatch.setattr(caseless, "normalize", normalize)
    assert folded("A" + HEAVIEST_MARK * 500 + LIGHTEST_MARK * 500) == "a" + LIGHTEST_MARK * 500 + HEAVIEST_MARK * 500
    assert max(lengths) <= 64


def test_an_index_folds_texts_and_keeps_other_values():
    value = json.dumps({"a": ["Straße", "STRASSE", "É\ud800", 7, True, None]}).encode()
    expected = [b"strasse", "e\u0301\ud800".encode(errors="surrogatepass"), *map(encode_index_value, (7, True))]
    assert [entry for _, entry in DERIVER.entries(b"k", value)] == expected


@pytest.mark.parametrize(
    ("text", "problem"), [("\ufdfa" * 32, "1056 bytes"), ("\u0301" * 200_000, "1024 characters")], ids=["grown", "long"]
)
def test_a_text_that_is_too_long_when_folded_is_refused(text, problem):
    with pytest.raises(NotIndexable, match=problem):
        DERIVER.entries(b"k", json.dumps({"a": text}).encode())


@pytest.mark.long
@given(texts, texts, st.sampled_from(["$eq", "$ne", "$lt", "$gte", "$prefix", "$in"]), st.sampled_from([0, 2_000]))
def test_a_filter_compares_folded_texts(text, operand, operator, padding):
    """Also with a field that is longer than any operand."""
    wanted = {"$caseless": operand}
    written = json.dumps({"a": {operator: [wanted, 7] if operator == "$in" else wanted}})
    for each in (text, operand.upper(), [7, operand + text]):
        value = json.dumps({"a": each + "z" * padding if isinstance(each, str) else each}).encode()
        assert parse_filter(written).matches(value) == filters.matches(written, value)


@pytest.mark.parametrize(
    "operand",
    [{"$caseless": 1}, {"$caseless": "\ufdfa" * 60}, {"$caseless": "a", "$zone": "UTC"}, [{"$caseless": "a"}]],
)
def test_a_wrong_operand_is_refused(operand):
    with pytest.raises(InvalidRequest, match=r"\$caseless"):
        parse_filter(json.dumps({"a": operand}))


def test_a_filter_counts_the_work_of_folding():
    """A long list of hard texts gives the loop many chances to pause."""
    value = json.dumps({"a": ["\ufdfa\u0301\u0334" * 300] * 20}, ensure_ascii=False).encode()
    assert sum(parse_filter('{"a": {"$caseless": "x"}}').matches_sliced(value)) > 100 * len(value)
