"""The sieve rules out no record that matches, and hides no damage."""

import pytest
from support.planner_cases import Cases

from ringhold.api._internal.filters.parsing import parse_filter
from ringhold.node.reading.sieve import Sieve
from ringhold.node.statemachine.encoding import StoredRecord
from ringhold.node.storage.checksums import add_checksum


def stored(value, expiry_ms=0):
    return add_checksum(StoredRecord(value, 1, 1, [("i", b"x")], expiry_ms).encode())


@pytest.mark.long
def test_each_match_passes():
    matched = ruled_out = 0
    for cases in map(Cases, range(150)):
        wanted = parse_filter(cases.filter_for(cases.definition("i")))
        sieve = Sieve(wanted)
        for expiry_ms in range(5):
            values = [cases.document() for _ in range(4)]
            passing, _ = sieve.passing([stored(each, expiry_ms) for each in values])
            matches = {at for at, each in enumerate(values) if wanted.matches(each)}
            assert matches <= set(passing), (wanted, values)
            matched += len(matches)
            ruled_out += len(values) - len(passing)
    assert min(matched, ruled_out) > 100


@pytest.mark.parametrize(
    "row",
    [
        *map(stored, (b'\xef\xbb\xbf{"a":1}', b'{"a":1,"z":NaN}', b'{"a":2,"a":1.0}', b'{"a":[2,1]}', b'{"a":"\xff"}')),
        stored(b'{"a":' + b"[" * 970),
        stored(b'{"a":2}').replace(b":2", b":3"),
        b"",
    ],
    ids=range(8),
)
def test_what_is_unusual_gets_the_whole_test(row):
    assert 1 in Sieve(parse_filter('{"a": 1}')).passing([stored(b'{"a":2}'), row])[0]
