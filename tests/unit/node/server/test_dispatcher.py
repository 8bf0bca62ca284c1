"""A caller is identified once, and what has changed until its request runs still counts."""

import asyncio
import gc
from hashlib import sha256
from types import SimpleNamespace

import pytest
from support.call_server import call_server, dispatcher_of, plain_caller
from support.polling import poll_until

from ringhold.api.errors import InvalidRequest, Overloaded, RateLimited, Reason, RingholdError, error_for
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.server.access.caller import Caller
from ringhold.node.server.methods import AUTH, KV, METHODS, describe_user
from ringhold.ring.access import AccessRules, DeleteUser, Grant, Right, Role, Token, User

SET, REQUEST = METHODS[f"{KV}/Set"], kv_pb2.SetRequest(key=b"k")
WRITER = Role("writer", (Grant(Right.WRITE),), requests_per_s_max=1_000)
RULES = AccessRules().changed(
    [User("root", ("admin",)), WRITER, User("ann", ("writer",)), Token(sha256(b"t").digest(), "ann")]
)


class Node:
    """Serves Set, and notes the requests that run. Tests change its state."""

    def __init__(self, rules=RULES):
        self.rules, self.are_rules_current, self.is_draining, self.served = rules, True, False, []
        self.calls = dispatcher_of(
            {SET: self.set},
            rules=lambda: self.rules,
            are_rules_current=lambda: self.are_rules_current,
            check_ready=self.check_ready,
        )

    def check_ready(self):
        if self.is_draining:
            raise error_for(Reason.DRAINING, "this node is stopping")

    async def set(self, request, _deadline, _user=None):
        self.served.append(request)
        return kv_pb2.SetResponse(version=7)


async def test_a_credential_is_read_once():
    """While the rules stay. A request that an interface has parsed is passed as it is, and so is its response."""
    node, caller = Node(), plain_caller("t")
    node.calls.admit(SET, caller)
    caller.headers = ()
    assert (await node.calls.call(SET, REQUEST, caller, None)).version == 7
    assert node.served[0] is REQUEST


@pytest.mark.parametrize(
    ("rules", "token", "change", "reason"),
    [
        (RULES, "t", {"rules": RULES.changed([Role("writer")])}, "PERMISSION_DENIED"),
        (RULES, "t", {"rules": RULES.changed([DeleteUser("ann")])}, "UNAUTHENTICATED"),
        (AccessRules(), "", {"rules": RULES}, "UNAUTHENTICATED"),
        (RULES, "t", {"are_rules_current": False}, "RULES_OUTDATED"),
        (RULES, "t", {"is_draining": True}, "DRAINING"),
    ],
    ids=["right revoked", "user deleted", "first user created", "cut off", "stopping"],
)
async def test_what_changes_while_a_request_waits_counts(monkeypatch, rules, token, change, reason):
    """The request does not run, is counted once, and gives back its part of the limits."""
    node, caller = Node(rules), plain_caller(token)
    calls, lane = node.calls, node.calls.admission.lanes["writes"]
    lane.concurrency.limit = 0.0
    monkeypatch.setattr(lane.concurrency, "end_interval", lambda *_, **__: None)

    async def is_waiting():
        return bool(lane.waiting)

    calls.admit(SET, caller)
    waiting = asyncio.ensure_future(calls.call(SET, REQUEST.SerializeToString(), caller, 60))
    await poll_until(is_waiting)
    vars(node).update(change)
    lane.concurrency.limit = 1.0
    with pytest.raises(RingholdError):
        await waiting
    assert (node.served, calls.counters.finished) == ([], {(SET.name, reason): 1})
    assert calls.counters.in_flight == calls.admission.bytes.used == lane.running_cost == 0


async def test_a_token_that_expires_after_the_admission_is_refused(monkeypatch):
    """Although the rules are the same."""
    node = Node(RULES.changed([Token(sha256(b"short").digest(), "ann", expires_at_ms=2_000)]))
    caller = plain_caller("short")
    monkeypatch.setattr("ringhold.node.base.runtime.clock.time", SimpleNamespace(time_ns=lambda: 10**9))
    node.calls.admit(SET, caller)
    monkeypatch.setattr("ringhold.node.base.runtime.clock.time", SimpleNamespace(time_ns=lambda: 2 * 10**9))
    with pytest.raises(RingholdError, match="has expired"):
        await node.calls.call(SET, REQUEST, caller, None)


async def test_a_user_at_its_rate_limit_can_still_use_the_exempt_methods():
    """An administrator must be able to undo a limit."""
    who = METHODS[f"{AUTH}/WhoAmI"]
    rules = RULES.changed([Role("writer", (Grant(Right.WRITE),), requests_per_s_max=1)])
    stopped = SimpleNamespace(now=lambda: 1.0)
    calls = dispatcher_of({SET: Node().set, who: describe_user}, rules=lambda: rules, clock=stopped)
    await calls.call(SET, REQUEST, plain_caller("t"), None)
    with pytest.raises(RateLimited):
        await calls.call(SET, REQUEST, plain_caller("t"), None)
    assert (await calls.call(who, who.request_type(), plain_caller("t"), None)).user == "ann"


async def test_a_watch_without_room_is_refused_also_if_its_client_has_gone():
    """It has no stream that could end quietly."""
    method, caller = METHODS[f"{KV}/Watch"], plain_caller()
    calls = dispatcher_of({method: None}, limits=Limits(requests_in_flight_max=1))
    caller.has_gone = lambda: True
    release = calls.hold(1, caller)
    with pytest.raises(Overloaded), calls.watch(method, caller):
        pytest.fail("the watch has begun")
    release()
    assert (calls.counters.in_flight, calls.counters.finished) == (0, {(method.name, "OVERLOADED"): 1})


@pytest.mark.long
async def test_an_ended_call_does_not_wait_for_the_garbage_collector():
    """Its caller may refer to it, and a node collects rarely. Large headers keep the calls from sharing a caller."""

    async def answer(_request, _deadline):
        return kv_pb2.GetResponse()

    def callers():
        """`isinstance` would load lazy objects, such as the settings of Django."""
        return {id(each): each for each in gc.get_objects() if issubclass(type(each), Caller)}

    async def has_no_callers():
        return callers().keys() <= of_other_tests.keys()

    async with call_server(answer) as served:
        of_other_tests = callers()
        gc.disable()
        try:
            headers = [("x-large", "x" * 4_000)]
            await served.call(b"", headers=headers)
            with pytest.raises(InvalidRequest):
                await served.call(b"\xff", headers=headers)
            await poll_until(has_no_callers)
        finally:
            gc.enable()
