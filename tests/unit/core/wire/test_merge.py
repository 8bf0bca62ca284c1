"""Merging the answers of several nodes into a page: order, limits and invalid answers."""

import pytest

from ringhold.core.wire.merge import MATCH_OVERHEAD_BYTES, InvalidAnswer, NodeMatches, merge_page

PLENTY = 1_000_000


def answer(pairs: str, *, has_more: bool = False) -> NodeMatches:
    return NodeMatches([(letter.encode(), b"") for letter in pairs], has_more)


def pairs_of(matches: list[tuple[bytes, bytes]]) -> str:
    return b"".join(pair for pair, _ in matches).decode()


def test_ascending() -> None:
    """A page ends at the limit, or at the earliest last match of an answer that has more. Each pair occurs once."""
    for answers, limit, expected, more in (
        ([], 5, "", False),
        ([answer("")], 5, "", False),
        ([answer("ad"), answer("bc"), answer("")], 5, "abcd", False),
        ([answer("ad"), answer("bc")], 4, "abcd", False),
        ([answer("ad"), answer("bc")], 3, "abc", True),
        ([answer("ad"), answer("bc")], 1, "a", True),
        ([answer("ac", has_more=True), answer("bd")], 9, "abc", True),
        ([answer("ae", has_more=True), answer("bc", has_more=True)], 9, "abc", True),
        ([answer("ac", has_more=True), answer("ab", has_more=True)], 2, "ab", True),
        ([answer("abc"), answer("bc"), answer("c", has_more=True)], 9, "abc", True),
        ([answer("ab"), answer("ab")], 2, "ab", False),
    ):
        page = merge_page(answers, limit=limit, bytes_max=PLENTY, descending=False)
        assert (pairs_of(page.matches), page.more) == (expected, more)
        assert page.resume == (expected[-1].encode() if expected else None)


def test_descending() -> None:
    """In descending order, the highest last match of such an answer counts."""
    answers = [answer("eb", has_more=True), answer("dc", has_more=True), answer("fa")]
    page = merge_page(answers, limit=9, bytes_max=PLENTY, descending=True)
    assert (pairs_of(page.matches), page.more, page.resume) == ("fedc", True, b"c")


def test_pair_of_two_nodes_comes_from_the_earlier_answer() -> None:
    """The record depends only on the order of the answers."""
    for descending in (
        False,
        True,
    ):
        answers = [NodeMatches([(b"a", b"1")], has_more=False), NodeMatches([(b"a", b"0")], has_more=False)]
        assert merge_page(answers, limit=2, bytes_max=PLENTY, descending=descending).matches == [(b"a", b"1")]
        assert merge_page(answers[::-1], limit=2, bytes_max=PLENTY, descending=descending).matches == [(b"a", b"0")]


def test_size_of_a_page_is_limited() -> None:
    """A page ends before the match that would exceed the limit, but contains at least one match."""
    shard = NodeMatches([(b"a", b"x" * 100), (b"b", b"y" * 100)], has_more=False)
    one = 2 + 100 + MATCH_OVERHEAD_BYTES
    for bytes_max, count in ((2 * one, 2), (2 * one - 1, 1), (1, 1)):
        page = merge_page([shard], limit=9, bytes_max=bytes_max, descending=False)
        assert (len(page.matches), page.more) == (count, count < 2)


def test_size_of_a_match_without_a_record() -> None:
    """Its key is sent once."""
    one = 1 + MATCH_OVERHEAD_BYTES
    for bytes_max, count in ((3 * one, 3), (3 * one - 1, 2)):
        assert len(merge_page([answer("abc")], limit=9, bytes_max=bytes_max, descending=False).matches) == count


def test_invalid_answers() -> None:
    """Answers that would lead to a wrong page are rejected."""
    for shard in (
        answer("", has_more=True),
        answer("ba"),
        answer("aa"),
    ):
        with pytest.raises(InvalidAnswer):
            merge_page([shard], limit=9, bytes_max=PLENTY, descending=False)
