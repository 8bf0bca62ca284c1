"""Fixtures for the tests of commands."""

from math import inf
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from ringhold.api.client._blocking import client, connections, paging, sender


@pytest.fixture
def _virtual_deadlines(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only the pauses between attempts use up the timeout of a call, and they take no real time.

    Otherwise the last attempt may have just milliseconds left, and on a busy machine its timeout replaces the error
    that the test has injected. Not for faults that hang.
    """
    times, send = [connections.now_s()], connections.BlockingConnections.send

    def send_with_long_timeout(self, request):
        return send(self, replace(request, timeout_s=60.0, silence_s=inf))

    monkeypatch.setattr(connections.BlockingConnections, "send", send_with_long_timeout)
    for module in (paging, sender):
        monkeypatch.setattr(module, "time", SimpleNamespace(sleep=times.append))
    for module in (client, connections):
        monkeypatch.setattr(module, "now_s", lambda: sum(times))
