"""A second loop over results warns, unless it may be meant to continue the first."""

from itertools import islice

import pytest

from ringhold import Results
from ringhold.api.client._core.pages import Pages
from ringhold.api.proto.ringhold.v1.kv_pb2 import ScanRequest


def results_of(*items):
    pages = iter([list(items)])
    return Results(Pages(query=ScanRequest(), page_size=10), lambda: next(pages, None))


def loop(results):
    for place, each in enumerate(results, 1):
        assert each == place


def in_chunks(results):
    while chunk := list(islice(results, 2)):
        assert len(chunk) <= 2


@pytest.mark.parametrize(
    "read",
    [
        loop,
        lambda results: len(list(results)),
        lambda results: sum(each * 2 for each in results),
        lambda results: {each: -each for each in results},
    ],
)
def test_a_second_pass_warns_if_it_misses_results(read):
    empty, results = results_of(), results_of(1, 2, 3)
    for each in (empty, empty, results):
        read(each)
    with pytest.warns(UserWarning, match="already read") as caught:
        assert list(results) == []
    assert [each.filename for each in caught] == [__file__]


@pytest.mark.parametrize(
    "read",
    [
        in_chunks,
        lambda results: list(zip(range(5), results, strict=False)),
        lambda results: next((each for each in results if each > 5), None),
        lambda results: [next(results, None) for _ in range(5)],
    ],
)
def test_reading_the_rest_does_not_warn(read):
    results = results_of(1, 2, 3)
    read(results)
    assert list(results) == []
