"""Words are stored (P15), so they are the same in every version of Python, and for ever."""

import json
import sqlite3
import sys
from contextlib import closing
from hashlib import sha256
from unicodedata import normalize

import pytest
from hypothesis import given
from hypothesis import strategies as st
from model import filters

from ringhold import InvalidRequest
from ringhold.core.language.filters.parsing import parse_filter
from ringhold.core.language.indexes.caseless import folded
from ringhold.core.language.indexes.field_values import WORD_ENTRIES_MAX
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.indexes.index_derivation import Deriver, NotIndexable
from ringhold.core.language.indexes.index_values import split_fields
from ringhold.core.language.indexes.words import RUN_CHARACTERS_MAX, word_value, words_in_pieces, words_of
from ringhold.core.language.slicing import WORK_PER_SLICE

texts = st.text("aAzß9İΣςé²½™ﬁ한北京ｶ\uff9e\ufdfa\u0301\u0323\ufe0f\u200d😀\ud800\x00 _-'", max_size=20)


def deriver(*fields, names="i"):
    return Deriver([IndexDefinition.parse(name, b"", fields) for name in names])


def entries(document, *fields):
    return [value for _, value in deriver(*fields or ["a:words"]).entries(b"k", json.dumps(document).encode())]


def is_found(search, document):
    return parse_filter(json.dumps({"a": {"$words": search}})).matches(json.dumps(document).encode())


@pytest.mark.exhaustive
def test_no_code_point_is_ever_split_otherwise():
    """The digest is that of Unicode 14. If a new version of Python fails, refuse it, and never change the digest."""
    planes = (*range(0x32000), *range(0xE0000, 0xE0200), sys.maxunicode)
    words = words_of(" ".join(f"{chr(each)}x{chr(each)}" for each in planes))
    assert sha256(" ".join(words).encode()).hexdigest()[:32] == "213db34ed8e66a846e8bf9e26ee43d0f"
    distinct = [*dict.fromkeys(words)]
    is_final = words_of(" ".join(distinct)) == distinct  # a collection may search for the words one by one
    assert is_final


def test_later_characters_separate_words():
    """They are letters from Unicode 15 and 16 on, and the last is an ideograph."""
    assert words_of("a\U0001e030b\ua7cbc\U00031350d") == ["a", "b", "c", "d"]


def words_in_fts5(text):
    with closing(sqlite3.connect(":memory:")) as database:
        database.execute("CREATE VIRTUAL TABLE texts USING fts5(text, tokenize='unicode61 remove_diacritics 0')")
        database.execute("CREATE VIRTUAL TABLE words USING fts5vocab(texts, instance)")
        database.execute("INSERT INTO texts VALUES (?)", [text])
        return [word for (word,) in database.execute("SELECT term FROM words ORDER BY offset")]


@pytest.mark.parametrize(
    "text",
    [
        "The printer's tray_2 is jammed (error 0x1F), see https://example.org/a-b?c=3.5",
        "L'imprimante n'a plus d'ENCRE : vérifiez « Préférences »",
        "Größe des Ausdrucks ändern",
        "Не удалось открыть ФАЙЛ «отчёт»",  # noqa: RUF001
        "Ο ΕΚΤΥΠΩΤΗΣ δεν αποκρίνεται",  # noqa: RUF001
        "Máy in bị kẹt giấy",
        "프린터에 용지가 걸렸습니다",
        "تعذر فتح الملف",
        "המדפסת לא מגיבה",
        "プリンター、エラー",
    ],
)
def test_fts5_finds_the_same_words_in_ordinary_text(text):
    assert words_of(text) == list(map(folded, words_in_fts5(text)))


@pytest.mark.parametrize(
    ("text", "own", "of_fts5"),
    [
        ("打印机", "打 印 机", "打印机"),
        ("紙が詰まる", "紙 が 詰 まる", "紙が詰まる"),
        ("हिन्दी", "हिन्दी", "ह न द"),
        ("ที่นี่", "ที่นี่", "ท น"),
        ("مُلَف", "مُلَف", "م ل ف"),
        ("Straße ﬁle m²", "strasse file m2", "straße ﬁle m²"),
        ("a\ue000b", "a b", "a\ue000b"),
        ("a🥳b", "a b", "a🥳b"),
    ],
)
def test_the_differences_from_fts5_are_those_in_the_manual(text, own, of_fts5):
    assert (words_of(text), words_in_fts5(text)) == (normalize("NFD", own).split(), of_fts5.split())


@pytest.mark.long
@given(texts, texts, st.sampled_from([0, 1_010, 1_020]))
def test_an_index_and_a_filter_find_the_words_of_the_model(text, search, padding):
    """Also where a text is cut into pieces, and in each normal form."""
    text = " " * padding + text
    words = filters.words_of(text)
    assert {*words_of(text)} == words == {*words_of(normalize("NFC", text))} == {*words_of(normalize("NFD", text))}
    assert {*entries({"a": text})} == {*entries({"a": text, "lax": float("nan")})} == {*map(word_value, words)}
    for wanted in (search.replace("\ud800", ""), *words):
        if filters.words_of(wanted):
            assert is_found(wanted, {"a": text}) == (filters.words_of(wanted) <= words)


def test_the_strings_of_an_array_count_together_and_other_values_not_at_all():
    document = {"a": ["Paper jam", 7, None, True, "in the PRINTER, jam", ""], "b": 1}
    assert entries(document) == [b"paper", b"jam", b"in", b"the", b"printer"]
    assert [is_found(each, document) for each in ("printer paper", "7", "true", "print")] == [True, False, False, False]
    assert [split_fields(each)[1] for each in entries({"a": "x y", "b": "B"}, "b", "a:words")] == [b"x", b"y"]
    assert [*map(split_fields, entries({"a": "x Y"}, "a:words", "a"))] == [[b"x", b"x Y"], [b"y", b"x Y"]]


@pytest.mark.parametrize("letter", ["a", "я"])
@pytest.mark.parametrize("start", [0, 1, 1_000, 1_023, 1_024, 1_025])
def test_a_run_that_is_too_long_is_skipped_wherever_it_is_cut(letter, start):
    for length in (RUN_CHARACTERS_MAX, RUN_CHARACTERS_MAX + 1, 2 * RUN_CHARACTERS_MAX + 1, 3_074, 5_000):
        expected = [letter * length] * (length == RUN_CHARACTERS_MAX) + ["end"]
        assert words_of(f"{' ' * start}{letter * length} end") == expected


def test_long_words_with_one_entry_stay_apart():
    one, other = "a" * 40 + "x", "a" * 40 + "y"
    assert entries({"a": [one, other]}) == [b"a" * 32]
    assert (is_found(one, {"a": one}), is_found(other, {"a": one})) == (True, False)


@pytest.mark.parametrize("unit", ["word ", "a", "слово ", "\ufdfa ", "a" + "\u035d\u0334" * 400 + " ", "北"])
def test_ten_times_the_text_is_ten_times_the_work_in_small_steps(unit):
    small, large = ([work for _, work in words_in_pieces(unit * (size // len(unit)))] for size in (4_100, 41_000))
    assert sum(large) < 12 * sum(small)
    assert max(large) < 16 * WORK_PER_SLICE


@pytest.mark.long
def test_a_record_has_many_words_beside_its_other_entries_and_during_a_rebuild():
    document = {"a": " ".join(f"w{number}" for number in range(WORD_ENTRIES_MAX)), "b": [*range(1_000)]}
    value = json.dumps(document).encode()
    definitions = [IndexDefinition.parse(*each) for each in [("x", b"", ["a:words"]), ("y", b"", ["a:words"])]]
    assert len(Deriver([*definitions, IndexDefinition.parse("z", b"", ["b"])]).entries(b"k", value)) == 41_000
    with pytest.raises(NotIndexable, match="too many different words, at most 20000"):
        entries({"a": [document["a"], "more"]})
    with pytest.raises(NotIndexable, match="in all indexes with :words, at most 50000"):
        deriver("a:words", names="xyz").entries(b"k", value)


@pytest.mark.parametrize(
    ("search", "problem"),
    [
        ("", "has no word"),
        ("?! 😀\ufe0f", "has no word"),
        (["a"], "takes a text"),
        ({"$caseless": "a"}, "takes a text"),
        ("a " + "b" * 1_025, "a word has at most 1024"),
        ("ß" * 513, "a word has at most 1024"),
        ("a " * 2_049, "at most 4096 characters"),
    ],
)
def test_a_wrong_search_is_refused(search, problem):
    with pytest.raises(InvalidRequest, match=problem):
        is_found(search, {})


def test_the_longest_search_is_accepted():
    search = " ".join(["a" * 1_024, *["b" * 1_023] * 3])
    assert is_found(search, {"a": search})


@pytest.mark.parametrize(
    ("fields", "options", "problem"),
    [
        (["a:words", "b:words"], {}, "at most one"),
        (["b", "a:words"], {"unique": True}, "unique"),
        (["-a:words"], {"rules": 4}, "descending"),
        (["a:words"], {"rules": 1}, "need the rules"),
    ],
)
def test_a_wrong_index_is_refused(fields, options, problem):
    with pytest.raises(InvalidRequest, match=problem):
        IndexDefinition.parse("i", b"", fields, **options)
