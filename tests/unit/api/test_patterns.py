"""`$regex`, `$size` and `$type`. tests/external/mongodb compares their meaning with MongoDB's."""

import json
import random
import re
from dataclasses import dataclass

import pytest

from ringhold import InvalidRequest
from ringhold.api._internal.documents.json_texts import PIECE_BYTES
from ringhold.api._internal.filters import patterns
from ringhold.api._internal.filters.conditions import And, Prefix
from ringhold.api._internal.filters.parsing import filter_text, parse_filter
from ringhold.api._internal.slicing import finished
from ringhold.api.client._models.model_selections import ModelFilter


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
        ("ÖL", "i", ["Motoröl"], ["ol"]),
        ("a(?i)b|c", "", ["aB", "C"], ["AB"]),
        ("a b[ ]\\  # no (comment\n c", "x", ["ab  c"], ["a b  c"]),
        (r"\Qa.\E+{", "", ["a..{"], ["ab{"]),
        ("^a{02}(?P<n>b|)$", "", ["aa", "aab"], ["a"]),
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
        ({"$regex": r"(a)\1"}, "backreference"),
        ({"$regex": "(?P<n>a)(?P=n)"}, "backreferences"),
        ({"$regex": "a(?!b)"}, "lookaround"),
        ({"$regex": "(?<=a)b"}, "lookaround"),
        ({"$regex": "a++"}, "possessive"),
        ({"$regex": "a{,3}"}, "write {0,3}"),
        ({"$regex": "a{99999999999}"}, "at most 1000"),
        ({"$regex": "(a{100}){100}"}, "repetition"),
        ({"$regex": r"\pL{100}"}, "too large"),
        ({"$regex": "a{1,1000}" * 400}, "too large"),
        ({"$regex": "a" * 5_000}, "4096 characters"),
        ({"$in": [re.compile(f"a{each}") for each in range(17)]}, "16 patterns"),
        ({"$regex": "*.txt"}, "nothing to repeat"),
        ({"$regex": "$5"}, r"write \$"),
        ({"$regex": "[z-a]"}, "range"),
        ({"$regex": r"x|\B"}, "between the bytes"),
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


@pytest.mark.long
def test_random_patterns_find_what_python_finds_also_in_small_pieces(monkeypatch):
    monkeypatch.setattr(patterns, "PIECE_WORK", 1)
    dice = random.Random(0)
    items = [*"aab😀.^$|()?*", "(", ")", "{2}", "{1,3}", "[^a]", r"\b", r"\n", "(?s:.)", r"\A"]
    results = []
    for _ in range(3_000):
        text = "".join(dice.choices(items, k=dice.randint(1, 6)))
        options = dice.choice(["", "", "m", "i"])
        try:
            pattern = patterns.parse_pattern(text, options)
        except patterns.BadPattern:
            continue
        for _ in range(10):
            subject = "".join(dice.choices("aAb😀\n", k=dice.randrange(40)))
            results.append(finished(pattern.search(subject)))
            found = re.search(f"(?a{options}){text}", subject)
            if not (found and options == "m" and found.start() == len(subject) and subject.endswith("\n")):
                assert results[-1] == bool(found), (text, options, subject)
            assert subject.startswith(pattern.form.prefix) or not results[-1]
    assert 2_000 < sum(results) < len(results) - 2_000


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
        assert parse_filter(certain).matches(record) <= is_found <= parse_filter(wanted.sent).matches(record), subject


def test_no_step_searches_a_long_text_at_once():
    record = json.dumps({"a": "x" * 1_000_000 + "tea with milk"}).encode()
    wanted = parse_filter('{"a": {"$regex": "tea.{0,40}milk"}}')
    assert wanted.matches(record)
    steps = list(wanted.test(json.loads(record)))
    assert max(steps) < patterns.CALL_WORK_MAX < len(record) * 100 < sum(steps)
    with pytest.raises(InvalidRequest, match=r"a text of 1000013: replace \* and \+"):
        parse_filter('{"a": {"$regex": "tea.*milk"}}').matches(record)
    assert holds({"$regex": "tea.*milk"}, "x" * 100_000 + "tea with milk")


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
