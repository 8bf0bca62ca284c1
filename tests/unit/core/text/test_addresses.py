"""Addresses of servers."""

import pytest

from ringhold.core.text.addresses import InvalidAddress, is_dns_name, is_loopback, parse_address


def test_addresses() -> None:
    """An address is host:port or [v6]:port."""
    for text, address in {
        "127.0.0.1:50051": ("127.0.0.1", 50051),
        "node-1.ringhold.svc:1": ("node-1.ringhold.svc", 1),
        "[::1]:65535": ("::1", 65535),
        "localhost:80": ("localhost", 80),
    }.items():
        assert parse_address(text) == address


def test_invalid_addresses() -> None:
    """The message contains the text."""
    for text in (
        *("", "host", ":50051", "host:", "host:0", "host:65536", "host:٣", "::1:50051", "[10.0.0.1]:1", "[x]:1"),
        *("a b:1", "h:1:2", "http://h:1", "h:+1", "h:123456", "-h:1"),
    ):
        with pytest.raises(InvalidAddress) as caught:
            parse_address(text)
        assert repr(text) in str(caught.value)


def test_a_name_that_begins_like_a_loopback_address_is_a_name() -> None:
    """It can resolve to any machine, so the rules for remote addresses apply."""
    for host in ("127.example.com", "127.0.0.1.example.com"):
        assert (is_loopback(host), is_dns_name(host)) == (False, True)
    assert all(map(is_loopback, ("127.0.0.1", "127.8.9.10", "localhost", "::1")))
