"""What a patch does to a JSON value."""

import json
from decimal import Decimal

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringhold.api.errors import InvalidRequest
from ringhold.core.language.documents.merge_patch import NotPatchable, Patcher, TooMuchWork, check_patch

RFC_7396 = [
    ('{"a":"b"}', '{"a":"c"}', '{"a":"c"}'),
    ('{"a":"b"}', '{"b":"c"}', '{"a":"b","b":"c"}'),
    ('{"a":"b"}', '{"a":null}', "{}"),
    ('{"a":"b","b":"c"}', '{"a":null}', '{"b":"c"}'),
    ('{"a":["b"]}', '{"a":"c"}', '{"a":"c"}'),
    ('{"a":"c"}', '{"a":["b"]}', '{"a":["b"]}'),
    ('{"a":{"b":"c"}}', '{"a":{"b":"d","c":null}}', '{"a":{"b":"d"}}'),
    ('{"a":[{"b":"c"}]}', '{"a":[1]}', '{"a":[1]}'),
    ('["a","b"]', '["c","d"]', '["c","d"]'),
    ('{"a":"b"}', '["c"]', '["c"]'),
    ('{"a":"foo"}', "null", "null"),
    ('{"a":"foo"}', '"bar"', '"bar"'),
    ('{"e":null}', '{"a":1}', '{"e":null,"a":1}'),
    ("[1,2]", '{"a":"b","c":null}', '{"a":"b"}'),
    ("{}", '{"a":{"bb":{"ccc":null}}}', '{"a":{"bb":{}}}'),
]

NAMES = st.sampled_from(["a", "b", "é", '"'])
VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text("a{\\", max_size=2),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(NAMES, inner),
    max_leaves=6,
)
OBJECTS = st.dictionaries(NAMES, VALUES)


def patched(value: str, merge: str = "", **add: str) -> str:
    check_patch(merge.encode(), add)
    return Patcher().patched(value.encode(), merge.encode(), add).decode()


@pytest.mark.parametrize(("value", "merge", "result"), RFC_7396)
def test_the_examples_of_rfc_7396(value: str, merge: str, result: str) -> None:
    """Each holds within a field. A whole record and its patch must be objects."""
    assert patched(f'{{"x":{value}}}', f'{{"x":{merge}}}') == ("{}" if result == "null" else f'{{"x":{result}}}')
    if value[0] == merge[0] == "{":
        assert patched(value, merge) == result
    else:
        with pytest.raises((InvalidRequest, NotPatchable), match="not a JSON object"):
            patched(value, merge)


def merged(target, patch):
    """The pseudocode of the RFC."""
    if not isinstance(patch, dict):
        return patch
    target = dict(target) if isinstance(target, dict) else {}
    for name, value in patch.items():
        if value is None:
            target.pop(name, None)
        else:
            target[name] = merged(target.get(name), value)
    return target


def added(target, names, number):
    if not names:
        if type(target) is not int:
            raise NotPatchable
        return target + number
    if not isinstance(target, dict):
        raise NotPatchable
    return {**target, names[0]: added(target.get(names[0], {} if names[1:] else 0), names[1:], number)}


@pytest.mark.long
@given(OBJECTS, OBJECTS, st.lists(NAMES, min_size=1, max_size=3), st.integers(), st.sampled_from([None, 1]))
def test_a_patch_does_what_a_simple_model_does(value, merge, names, number, indent) -> None:
    """The merge comes first, then the sum, whatever the white space is."""
    texts, add = [json.dumps(each, indent=indent) for each in (value, merge)], {".".join(names): str(number)}
    try:
        expected = added(merged(value, merge), names, number)
    except NotPatchable:
        with pytest.raises(NotPatchable):
            patched(*texts, **add)
    else:
        assert json.loads(patched(*texts, **add)) == expected


def test_other_values_keep_their_bytes() -> None:
    """Also numbers that no float can hold, and escapes."""
    kept = '"a":1e999999,"b":0.10000000000000000000001,"c":"\\u00e4","d":[1.0, { }]'
    assert patched(f"{{{kept}}}", '{"e": 1.50}') == f'{{{kept},"e":1.50}}'


@pytest.mark.parametrize(
    ("stored", "number", "total"),
    [("0.1", "0.2", "0.3"), ("19.90", "5", "24.90"), ("1e2", "-100", "0"), (str(2**64), "1", str(2**64 + 1))],
)
def test_sums_are_exact(stored: str, number: str, total: str) -> None:
    """Whole numbers stay whole."""
    assert patched(f'{{"n":{stored}}}', n=number) == f'{{"n":{total}}}'
    assert Decimal(stored) + Decimal(number) == Decimal(total)


@pytest.mark.parametrize("stored", ["1e999999", "1e-999999", "1e" + "9" * 50, "1e200", "9" * 5000, "null", "true"])
def test_a_sum_that_would_be_rounded_is_refused(stored: str) -> None:
    """So is one with something that is no number."""
    with pytest.raises(NotPatchable, match="'n'"):
        patched(f'{{"n":{stored}}}', n="1")


@pytest.mark.parametrize(
    ("merge", "add"),
    [
        (b"", {}),
        (b"{", {}),
        (b'{"a":"\xff"}', {}),
        (b'{"a":' * 100_000, {}),
        *((b"", {path: "1"}) for path in ("", "a..b", "a." * 64 + "a")),
        *((b"", {"n": number}) for number in ("", "NaN", "1e999999", "1_0", " 1", "1" * 101)),
        (b"", {str(number): "1" for number in range(65)}),
    ],
    ids=lambda each: repr(each)[:20],
)
def test_an_invalid_patch_is_refused(merge: bytes, add: dict[str, str]) -> None:
    """Before any record is read."""
    with pytest.raises(InvalidRequest) as caught:
        check_patch(merge, add)
    assert caught.value.reason == "PATCH_INVALID"


def test_the_work_is_limited() -> None:
    """A large value deep in a record would be parsed once for each level above it."""
    value = b'{"a":' * 60 + b'"%b"' % (b"x" * 500_000) + b"}" * 60
    with pytest.raises(TooMuchWork):
        Patcher().patched(value, b"", {"a." * 59 + "n": "1"})
