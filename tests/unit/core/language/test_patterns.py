"""`$regex`, `$size` and `$type`. tests/external/mongodb compares their meaning with MongoDB's."""

import json
import random
import re
import sys
from dataclasses import dataclass
from types import SimpleNamespace

import pytest

from ringhold import InvalidRequest
from ringhold.api.client._collections.queries.selections import ModelFilter
from ringhold.core.language.documents.json_texts import PIECE_BYTES
from ringhold.core.language.filters import pattern_automaton, patterns
from ringhold.core.language.filters.conditions import And, Prefix
from ringhold.core.language.filters.parsing import filter_text, parse_filter
from ringhold.core.language.filters.pattern_automaton import folded
from ringhold.core.language.filters.pattern_characters import Dialect, case_variants, shorthand_test
from ringhold.core.language.filters.python_patterns import without_dialects
from ringhold.core.language.slicing import WORK_PER_SLICE, finished


def holds(condition, value):
    return parse_filter(filter_text({"a": condition})).matches(json.dumps({"a": value}).encode())


@pytest.mark.parametrize(
    ("pattern", "options", "found", "others"),
    [
        ("b$", "", ["ab", "ab\n"], ["ab\n\n", "b\na"]),
        ("^b$", "m", ["a\nb\nc"], ["ab"]),
        (r"^\s*$", "m", ["", "\n", "a\n\n", "a\n \nb"], ["a\n", "a\nb\n"]),
        (r"^x|\z", "m", ["a\n"], []),
        (r"\Bb", "", ["ab"], ["aöb"]),
        (r"b\z", "", ["b"], ["b\n"]),
        ("a.b", "", ["aöb", "a😀b", "a\ud800b"], ["a\nb", "aööb"]),
        ("a.b", "s", ["a\nb"], ["ab"]),
        (r"a\sb", "", ["a b", "a\vb"], ["a\u00a0b"]),
        (r"^\w+$", "", ["a_1"], ["ö"]),
        (r"^\w+$", "i", ["kS"], ["\u212a", "\u017f"]),
        (r"\W", "i", ["\u212a", "\u017f"], ["k"]),
        ("[a-z]", "i", ["K", "\u212a", "\u017f"], ["ö"]),
        ("[[:upper:]]", "i", ["k", "K"], ["\u212a", "1"]),
        ("[[:^lower:]]", "i", ["\u017f", "1"], ["k", "K"]),
        (r"\p{Greek}", "i", ["\u03bc"], ["\u00b5"]),
        (r"\p{Lu}", "i", ["a", "A", "ß", "\u01c5"], ["\u0345", "\u4e00"]),
        ("ÖL", "i", ["Motoröl"], ["ol"]),
        ("a(?i)b|c", "", ["aB", "C"], ["AB"]),
        ("a b[ ]\\  # no (comment\n c", "x", ["ab  c"], ["a b  c"]),
        (r"\Qa.\E+{", "", ["a..{"], ["ab{"]),
        ("^a{02}(?P<n>b|)$", "", ["aa", "aab"], ["a"]),
        (r"^\p{Greek}\P{Lu}[[:^alpha:]]", "", ["λa1"], ["la1", "λA1", "λaa"]),
        (r"^[\pL ]{2,30}$", "", ["Zoë Li", "ö" * 30], ["ö", "ö" * 31, "R2"]),
        ("^ab?", "", ["a"], ["b"]),
        ("^a|b", "", ["cb"], ["ca"]),
        ("", "", ["", [1, "x"]], [1, None, [["x"]], {"b": "x"}]),
    ],
)
def test_a_pattern_has_the_meaning_of_pcre(pattern, options, found, others):
    assert [each for each in found + others if holds({"$regex": pattern, "$options": options}, each)] == found


def test_a_compiled_pattern_stands_where_pymongo_takes_it():
    pattern = re.compile("^A", re.IGNORECASE)
    for condition in (pattern, {"$regex": pattern}, {"$in": [5, pattern]}, {"$all": [pattern]}, re.compile(b"^a")):
        assert (holds(condition, "ab"), holds(condition, "ba")) == (True, False)
    for condition in ({"$not": pattern}, {"$nin": [pattern]}, {"$not": {"$regex": "^A", "$options": "i"}}):
        assert (holds(condition, "ab"), holds(condition, "ba"), holds(condition, 1)) == (False, True, True)


@pytest.mark.parametrize(
    ("condition", "problem"),
    [
        ({"$regex": "(?a)b"}, "inline flag 'a'"),
        ({"$regex": "(?iu:b)"}, "inline flag 'u'"),
        ({"$regex": r"(a)\1"}, "backreference"),
        ({"$regex": "(?P<n>a)(?P=n)"}, "backreferences"),
        ({"$regex": "a(?!b)"}, "lookaround"),
        ({"$regex": "(?<=a)b"}, "lookaround"),
        ({"$regex": "a++"}, "possessive"),
        ({"$regex": "a{,3}"}, "write {0,3}"),
        ({"$regex": "a{99999999999}"}, "at most 1000"),
        ({"$regex": "(a{100}){200}"}, "too large"),
        ({"$regex": "(a{1000}){0}" * 20}, "too large"),
        ({"$regex": r"\p{Elvish}"}, "nor a script"),
        ({"$regex": "[[:vowel:]]"}, "no class"),
        ({"$regex": r"\x{110000}"}, "not known"),
        ({"$regex": "a{3,2}"}, "smaller one comes first"),
        ({"$regex": "a{1,1000}" * 400}, "too large"),
        ({"$regex": "a" * 5_000}, "4096 characters"),
        ({"$in": [re.compile(f"a{each}") for each in range(17)]}, "16 patterns"),
        ({"$regex": "*.txt"}, "nothing to repeat"),
        ({"$regex": "$5"}, r"write \$"),
        ({"$regex": "[z-a]"}, "range"),
        ({"$regex": r"\C"}, "not known"),
        ({"$regex": "\ud800"}, "surrogate"),
        ({"$regex": "a", "$options": "g"}, "no option 'g'"),
        ({"$regex": re.compile("a", re.IGNORECASE), "$options": "m"}, "takes no $options"),
        ({"$options": "i"}, "beside $regex"),
        ({"$regex": 1}, "take texts"),
        ({"$ne": re.compile("a")}, "whole condition"),
        (re.compile(b"\xff"), "no form in JSON"),
        *(({"$size": each}, "whole number") for each in (-1, 1.5, True, "1", 1e30, {"$gt": 1})),
        *(({"$type": each}, "$type takes") for each in ("date", [], True, 9, [["int"]])),
    ],
)
def test_what_has_no_bound_or_no_meaning_is_refused_silently(condition, problem, capfd):
    with pytest.raises(InvalidRequest, match=re.escape(problem)) as caught:
        holds(condition, "a")
    assert (caught.value.reason, capfd.readouterr().err) == ("FILTER_INVALID", "")


@pytest.mark.parametrize(
    ("pattern", "prefix"),
    [(r"^a\.b.", "a.b"), ("^abc*", "ab"), (r"\Aa(b|c)", "a"), ("^a|b", ""), ("(?i)^a", ""), ("(?m)^a", ""), ("a", "")],
)
def test_the_planner_sees_the_text_after_an_anchor_as_a_prefix(pattern, prefix):
    root = parse_filter(filter_text({"a": {"$regex": pattern}})).root
    parts = root.parts if isinstance(root, And) else [root]
    assert "".join(each.operand.value for each in parts if isinstance(each, Prefix)) == prefix


CLASSES = [r"\w", r"\W", r"\d", r"\D", r"\s", r"\S", "[^a]", "[h-l]", r"[^\W\d]", "[]é-]", "[À-\u017f]"]
ITEMS = [*"aabikéß😀. ", *CLASSES, r"\n", r"\u017f", r"(?#\))"]
QUANTIFIERS = [*[""] * 8, "?", "*", "+", "+?", "{0}", "{2}", "{0,3}", "{1,3}", "{2,}"]
CHARACTERS = "aaabbAIéÉß_1 \n\n😀\x1c\xa0\u0130\u0131\u017f\u0301\u0663\u1e9e\u212a"


def random_pattern(dice, depth=2):
    parts = []
    for _ in range(dice.randint(depth // 2, 3)):
        kind = dice.random()
        if kind < 0.2:
            parts.append(dice.choice(["^", "($)", r"\A", r"\Z", r"\b", r"\B"]))
        elif kind < 0.45 and depth:
            branches = "|".join(random_pattern(dice, depth - 1) for _ in range(dice.randint(1, 2)))
            parts.append(f"({dice.choice(['', '', '?i:', '?-i:', '?s:'])}{branches}){dice.choice(QUANTIFIERS)}")
        else:
            item = dice.choice(ITEMS)
            parts.append(item if item[0] in " (" else item + dice.choice(QUANTIFIERS))
    return "".join(parts)


@pytest.mark.parametrize(
    "count", [30, pytest.param(600, marks=pytest.mark.long), pytest.param(8_000, marks=pytest.mark.exhaustive)]
)
def test_a_compiled_pattern_selects_what_re_finds(count, monkeypatch):
    monkeypatch.setattr(pattern_automaton, "CACHE_BYTES_MAX", 6_000)
    monkeypatch.setattr(pattern_automaton, "_CHUNK_CHARACTERS", 3)
    monkeypatch.setattr(pattern_automaton, "_SKIP_CHARACTERS_MIN", 1)
    dice = random.Random(count)
    results = []
    for _ in range(count):
        monkeypatch.setattr(pattern_automaton, "_SHIFT_MAX", dice.choice([2, 16]))
        flags = dice.sample([re.ASCII, re.IGNORECASE, re.MULTILINE, re.DOTALL, re.VERBOSE], dice.randrange(3))
        pattern = re.compile(dice.choice(["{}", "{}", "^{}$"]).format(random_pattern(dice)), sum(flags))
        wanted = parse_filter(filter_text({"a": pattern}))
        for _ in range(15):
            subject = "".join(dice.choices(CHARACTERS, k=dice.randrange(7)))
            results.append(finished(wanted.test({"a": subject})))
            assert results[-1] == bool(pattern.search(subject)), (pattern, subject)
    assert 0.1 < sum(results) / len(results) < 0.9


@pytest.mark.exhaustive
def test_every_character_has_the_classes_and_cases_of_re():
    everything = "".join(map(chr, range(sys.maxunicode + 1)))
    cased = "".join(each for each in everything if each.lower() != each or each.upper() != each)
    for dialect, flag in ((Dialect.PYTHON, re.UNICODE), (Dialect.PYTHON_ASCII, re.ASCII)):
        for letter in "dsw":
            assert list(filter(shorthand_test(letter, dialect), everything)) == re.findall(
                "\\" + letter, everything, flag
            )
        for each in cased:
            assert set(case_variants(each, dialect)) == set(re.findall(each, cased, flag | re.IGNORECASE))
            assert set(map(folded, case_variants(each, dialect))) == {folded(each)}


@dataclass
class Note:
    a: str


@pytest.mark.parametrize(
    "text",
    ["(?m)^$", "(?x)a\x85b", "(?x)a\u2028", "(?x)a # \\\n b", r"a(?#\)(b)", r"^\w+$", r"\d", r"a\b", "(?i)k", r"a\Z"],
)
def test_the_nodes_decide_only_the_texts_in_which_they_find_what_python_finds(text):
    pattern = re.compile(text)
    wanted = ModelFilter(model=Note, given={"a": pattern})
    certain, _ = wanted.divided() or ('{"none": 1}', None)
    for subject in ("a", "ab", "a\n", "a\x85b", "aé", "\u0663", "\u212a"):
        record = json.dumps({"a": subject}).encode()
        is_found = bool(pattern.search(subject))
        assert holds(pattern, subject) == is_found
        assert wanted.matches(SimpleNamespace(key=b"k", value=record)) == is_found
        for sent in (str, without_dialects):
            at_least, at_most = (parse_filter(sent(each)).matches(record) for each in (certain, wanted.sent))
            assert at_least <= is_found <= at_most, subject


@pytest.mark.parametrize("text", [r"\B", r"^\B$", r"\B\w", r"\b|\B", r"\b\B"])
def test_an_empty_string_has_no_word_boundary(text):
    pattern = re.compile(text)
    assert holds(pattern, "") == bool(pattern.search(""))


def test_a_collection_neither_fetches_other_strings_nor_backtracks():
    wanted = ModelFilter(model=Note, given={"a": re.compile("(?i)(é+)+ü")})
    record = SimpleNamespace(key=b"k", value=json.dumps({"a": "é" * 100}).encode())
    assert not parse_filter(wanted.sent).matches(record.value)
    assert not wanted.matches(record)


def test_an_error_escapes_only_unprintable_characters():
    with pytest.raises(InvalidRequest, match=re.escape(r"'[ü-é]\x1b': 'ü-é' is not a range")):
        holds({"$regex": "[ü-é]\x1b"}, "")


@pytest.mark.parametrize(
    ("pattern", "ending"),
    [
        (r"\pL+ing", "ruling"),
        (r"\pL{1,20}ing", "ruling"),
        ("e.{0,200}ing!", "ruling!"),
        (r"https?://[^\s/]+(/\S*)?", "https://example.org/a"),
        (r"(?i)\b(coffee|juice|water)\b", "Water"),
        (re.compile(r"\b[\w.+-]{1,64}@\w+\.\w{2,}$"), "zoë@café.fr"),
    ],
)
def test_an_ordinary_pattern_searches_100_kb_in_short_steps(pattern, ending):
    text = "ing! @ http " + "Zoë has tea at home. " * 5_000
    wanted = parse_filter(filter_text({"a": {"$regex": pattern}}))
    steps = list(wanted.test({"a": text}))
    assert max(steps) < WORK_PER_SLICE
    assert sum(steps) < 10 * len(text)
    assert [finished(wanted.test({"a": each})) for each in (text, text + ending)] == [False, True]


def test_the_strings_of_a_record_share_one_work_limit(monkeypatch):
    monkeypatch.setattr(patterns, "RECORD_WORK_MAX", 100_000)
    monkeypatch.setattr(pattern_automaton, "UNLIMITED_SEARCH_MAX", 0)
    texts = [f"c{random.Random(seed).getrandbits(60):b}" for seed in range(20)]
    assert not holds({"$regex": "1[01]{30}c"}, texts[0])
    for _ in range(5):  # no attempt leaves a cache that helps the next
        with pytest.raises(InvalidRequest, match="replace large counts"):
            holds({"$regex": "1[01]{30}c"}, texts)
    assert not holds({"$regex": "1[01]+c"}, texts)


@pytest.mark.parametrize(
    ("pattern", "length"), [("a[ab]{40}c", 1_000_000), ("a(a?b?){50}c", 1_000_000), ("a+(a?b?){50}c", 5_000)]
)
def test_a_search_that_version_0_4_accepted_has_no_work_limit(pattern, length, monkeypatch):
    monkeypatch.setattr(patterns, "RECORD_WORK_MAX", 0)
    assert holds({"$regex": pattern}, "c".rjust(42, "a").rjust(length))


def test_the_counted_work_does_not_depend_on_the_cache():
    """It decides where pages and the simulator's slices end, and whether a sort is refused."""
    wanted = parse_filter(filter_text({"a": {"$regex": "1[01]{20}cold"}}))
    document = {"a": f"cold{random.Random(0).getrandbits(200):b}"}
    patterns._cache_slot.cache_clear()
    cold = list(wanted.test(document))
    assert 0 in cold, "a node must get the chance to read its clock"
    assert list(filter(None, cold)) == list(wanted.test(document))


@pytest.mark.parametrize("pattern", ["(?i)MILK!", "juice|milk!", r"\bmilk\b", "milk!.*tea"])
def test_a_search_skips_to_where_a_match_can_start(pattern):
    document = {"a": ("buttermilk" + " and so on" * 100) * 10 + " milk! tea"}
    wanted = parse_filter(filter_text({"a": {"$regex": pattern}}))
    assert finished(wanted.test(document))
    assert sum(wanted.test(document)) < len(document["a"])


@pytest.mark.parametrize("filler", ["ß", "\ufb03", "\u0130"])
def test_a_letter_that_folds_to_several_hides_no_later_match(filler):
    assert holds({"$regex": "(?i)öl"}, filler * 50 + "ÖL" + " " * 200)


def test_a_repeated_group_costs_little_for_each_character():
    pattern = patterns.parse_pattern("a(a|b){200}c", "")
    assert not finished(pattern.search("c"))
    assert max(pattern.search("abc")) < 500


def test_a_chain_of_assertions_takes_one_step():
    pattern = patterns.parse_pattern(r"(\B|a){100}c", "")
    assert not finished(pattern.search("c"))
    assert len(list(pattern.search("bc"))) < 20


def test_a_paused_search_survives_the_loss_of_the_cache(monkeypatch):
    monkeypatch.setattr(pattern_automaton, "CACHE_BYTES_MAX", 0)
    pattern = patterns.parse_pattern("^(xy)+z", "")
    assert finished(pattern.search("xyz"))
    for pause in range(8):
        paused = pattern.search("xyxyxyxyz")
        for _ in range(pause):
            next(paused)
        assert not finished(pattern.search("xyxz"))
        assert finished(paused)


def test_a_value_that_is_not_utf_8_matches_nothing():
    for condition in ('{"$regex": ""}', '{"$not": {"$regex": "x"}}'):
        assert not parse_filter(f'{{"a": {condition}}}').matches(b'{"a": "\xff"}')


def test_size_counts_the_array_itself():
    assert [holds({"$size": 2}, each) for each in ([1, 2], [[1, 2]], "ab", {"a": 1, "b": 2})] == [True, *[False] * 3]


@pytest.mark.parametrize(
    ("value", "names"),
    [
        ("1", "int number"),
        ("2147483648", "long number"),
        ("-9223372036854775808", "long number"),
        ("9223372036854775808", "double number"),
        ("1.0", "double number"),
        ("1e0", "double number"),
        ("NaN", "double number"),
        ("true", "bool"),
        ('[null, ["a"]]', "array null"),
        ("{}", "object"),
    ],
)
def test_a_value_has_one_type_however_its_record_is_decoded(value, names):
    """A partial index stores the result (P15)."""
    all_names = ["int", "long", "double", "number", "string", "bool", "array", "null", "object"]
    for record in (f'{{"a": {value}}}', f'{{"a": {{"b": {value}, "c": NaN}}}}' + " " * PIECE_BYTES):
        path = "a.b" if "b" in record else "a"
        found = [it for it in all_names if parse_filter(filter_text({path: {"$type": it}})).matches(record.encode())]
        assert found == names.split()
