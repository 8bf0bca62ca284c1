"""Fixtures for the tests of commands."""

from types import SimpleNamespace

import pytest

from ringhold.api.client._blocking import client, connections, paging, sender
from ringhold.api.client._core.calls import SendRequest


@pytest.fixture
def _virtual_deadlines(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only the pauses between attempts use up the timeout of a call, and they take no real time.

    Otherwise the last attempt may have just milliseconds left, and on a busy machine its timeout replaces the error
    that the test has injected. Not for faults that hang.
    """
    times, initialize = [connections.now_s()], SendRequest.__init__

    def with_long_timeout(send: SendRequest, *arguments, **options) -> None:
        initialize(send, *arguments, **options)
        send.timeout_s = 60.0

    monkeypatch.setattr(SendRequest, "__init__", with_long_timeout)
    for module in (paging, sender):
        monkeypatch.setattr(module, "time", SimpleNamespace(sleep=times.append))
    for module in (client, connections):
        monkeypatch.setattr(module, "now_s", lambda: sum(times))
