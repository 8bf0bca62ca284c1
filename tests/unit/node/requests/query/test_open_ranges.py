"""On a declared index, a range with one bound keeps to the type of that bound, whichever client sends it."""

import pytest

from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.indexes.index_values import encode_index_value
from ringhold.node.requests.query.planning.selection_ranges import selected_ranges
from ringhold.node.state.storage.keyspace import equals_bounds

VALUES = ["0", "old", False, True, 7, 36]


@pytest.mark.parametrize("fields", [["age"], ["age:caseless"], ["age", "name"]])
@pytest.mark.parametrize(
    ("side", "bound", "infers", "expected"),
    [
        ("start", "18", False, ["old"]),
        ("start", "18", True, ["old", 36]),
        ("start", "a", True, ["old"]),
        ("start", True, False, [True]),
        ("start", 18, False, [36]),
        ("start", "", False, VALUES),
        ("end", "18", False, ["0"]),
        ("end", 18, False, [7]),
    ],
)
def test_an_open_range(fields, side, bound, infers, expected):
    """An empty start is no bound."""
    request = kv_pb2.GetByIndexRequest(index="i", range={side: encode_index_value(bound)}, infer_types=infers)
    ranges = selected_ranges(request, IndexDefinition.parse("i", b"", fields), Limits())

    def is_selected(value):
        pair = equals_bounds(encode_index_value(value if len(fields) == 1 else (value, "ann"))).start
        return any(start <= pair and (not end or pair < end) for start, end in ranges)

    assert list(filter(is_selected, VALUES)) == expected
