"""The notation of grants, which `role set` and the console share."""

import pytest

from ringhold import Grant, InvalidRequest, Right, Role
from ringhold.api.views.errors import UsageError
from ringhold.api.views.grants import parse_grants
from ringhold.core.wire.access_requests import change_access_request, check_separators


@pytest.mark.parametrize(
    "text",
    [
        *("read:a/,", "read:a;", "read:a, ", "read,", "read:a/,b/", "read:a:,b:"),
        *("read:a,write:a", "read:a/ write:a/", "read:a/, write:a/", "query:a_,cluster.view", "read:a,watch,write:b"),
    ],
)
def test_a_list_is_not_taken_for_a_prefix(text: str) -> None:
    with pytest.raises(UsageError, match="separate grants only by spaces"):
        parse_grants(text)


def test_the_advice_for_such_a_prefix_works() -> None:
    with pytest.raises(UsageError, match="pass a `Role` with that `Grant`"):
        parse_grants("read:a/,")
    (operation,) = change_access_request((Role("reader", (Grant(Right.READ, b"a/,"),)),)).operations
    assert operation.put_role.grants[0].prefix == b"a/,"


@pytest.mark.parametrize("right", ["read", "write", "watch", "quota"])
def test_a_prefix_of_keys_needs_a_separator_and_one_of_index_names_does_not(right: str) -> None:
    def check(*texts: str) -> None:
        check_separators([Role("r", tuple(grant for text in texts for grant in parse_grants(text)))], "override")

    check(right, *(f"{right}:tenant1{end}" for end in "/:_-.}"), "query,index:tenant1")
    for prefix in "tenant1", "t/zoë":
        with pytest.raises(InvalidRequest, match=f"would also cover the records of '{prefix}0'"):
            check(f"{right}:a/", f"{right}:{prefix}")


def test_a_pattern_is_not_taken_for_a_prefix() -> None:
    with pytest.raises(UsageError, match="omit the wildcard"):
        parse_grants("read:a/*")


@pytest.mark.parametrize("prefix", ["a:b:", "Doe, Jane/", "48.1,11.5/", "my readings/", "a/read:", "a,reader/", "a*"])
def test_a_prefix_may_have_commas_spaces_and_colons(prefix: str) -> None:
    assert [grant.prefix for grant in parse_grants(f"read,write:{prefix}")] == [prefix.encode()] * 2
