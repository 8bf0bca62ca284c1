"""Subclasses and mocks of a client, written before it had `admin`, do what they did."""

import inspect
from typing import Any

import pytest
from support.ports import free_ports

from ringhold import AsyncClient, Client, CordonNode, TimedOut

pytestmark = [
    pytest.mark.parametrize("kind", [Client, AsyncClient]),
    pytest.mark.filterwarnings("ignore:client.* is deprecated:DeprecationWarning"),
]


def unconnected(kind: Any) -> Any:
    """Each call times out before its first attempt."""
    return kind(f"127.0.0.1:{free_ports(1)[0]}", timeout=0)


async def outcome(result: Any) -> Any:
    return await result if inspect.isawaitable(result) else result


async def test_short_forms_call_the_change_of_a_subclass(kind: Any) -> None:
    """It may log or forbid changes. A plan is no change."""
    seen: list[object] = []

    class Audited(kind):
        def change(self, *operations: object, **options: Any) -> Any:
            seen.extend(operations)
            return super().change(*operations, **options)

    client = unconnected(Audited)
    with pytest.raises(TimedOut):
        await outcome(client.cordon("a"))
    with pytest.raises(TimedOut):
        await outcome(client.plan(add=1))
    assert seen == [CordonNode("a")]
    await outcome(client.close())


async def test_short_forms_call_a_mock_of_change_access(kind: Any) -> None:
    """Otherwise the test of a program would change a real cluster."""
    client = unconnected(kind)
    seen: list[object] = []

    async def nothing() -> None:
        pass

    client.change_access = lambda token, **_: seen.append(token) or (nothing() if kind is AsyncClient else None)
    await outcome(client.create_token("ada"))
    assert len(seen) == 1
    await outcome(client.close())


async def test_a_program_may_have_its_own_attribute_admin(kind: Any) -> None:
    """The old methods do not depend on it."""
    client = unconnected(kind)
    client.admin = False
    assert client.admin is False
    with pytest.raises(TimedOut):
        await outcome(client.status())
    await outcome(client.close())


async def test_admin_can_be_mocked(kind: Any) -> None:
    """`patch.object` sets the attribute and deletes it. Then the real one is back."""
    client = unconnected(kind)
    client.admin = fake = object()
    assert client.admin is fake
    del client.admin
    with pytest.raises(TimedOut):
        await outcome(client.admin.status())
    await outcome(client.close())
