"""Users keep to the limits of their roles."""

from dataclasses import dataclass, replace

import pytest
from support.ring_nodes import node_record

from ringhold import Grant, RateLimited, Right, Role, User
from ringhold.api.proto.api import distributed_storage_engine_pb2 as engine_pb2
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.wire.access import message_of, operation_of
from ringhold.node.server.access.rate_limits import RateLimits, cost_of
from ringhold.node.server.methods import BACKUPS, INDEXES, KV, METHODS, QUERIES, SIMPLE, USAGE
from ringhold.node.state.statemachine.topology import decode_change, encode_change
from ringhold.ring.access import AccessRules, DeleteUser, InvalidAccessRules
from ringhold.ring.changes import TopologyChange, change_access
from ringhold.ring.placement import initial_topology
from ringhold.ring.topology import Topology

SLOW = Role("slow", (Grant(Right.READ),), requests_per_s_max=10, written_bytes_per_s_max=1000)
RULES = AccessRules().changed([User("root", ("admin",)), SLOW, User("ann", ("slow",)), User("bob", ("slow",))])
GET, SET = kv_pb2.GetRequest(key=b"k"), kv_pb2.SetRequest(key=b"k", value=bytes(2994))


def method_of(request):
    return next(method for method in METHODS.values() if isinstance(request, method.request_type))


@dataclass
class Node:
    """The limits of one node, and their clock."""

    time: float = 0.0
    rules: AccessRules = RULES

    def __post_init__(self) -> None:
        self.limits = RateLimits(rules=lambda: self.rules, clock=self)

    def now(self) -> float:
        return self.time

    def wait_s(self, request, user: str = "ann") -> float:
        """0 if the request is admitted."""
        try:
            self.limits.admit(self.rules.permissions()[user], method_of(request), request)
        except RateLimited as error:
            return error.retry_after_s
        return 0


def test_charges_compute_the_rights_once_for_the_same_rules(monkeypatch) -> None:
    """That takes as long as the rules are, and a batch has a charge for each of its commands."""
    node, computed, permissions = Node(), [], AccessRules.permissions
    assert node.wait_s(SET) == 0
    monkeypatch.setattr(AccessRules, "permissions", lambda rules: computed.append(rules) or permissions(rules))
    for _ in range(10):
        node.limits.charge("ann", 1_000)
    assert len(computed) <= 1
    assert node.wait_s(SET) == pytest.approx(12, abs=0.1)

    node.rules = RULES.changed([replace(SLOW, written_bytes_per_s_max=0)])
    node.limits.charge("ann", 1_000)
    node.rules = RULES
    assert node.wait_s(SET) == 0


@pytest.mark.long
def test_a_user_gets_its_rate_and_one_second_in_advance() -> None:
    """However long it was idle, and however often it asks. Another user of the role has its own."""
    node, admitted = Node(), 0
    node.wait_s(GET)
    for step in range(10_001):
        node.time = 100 + step / 1024
        admitted += not node.wait_s(GET)
    assert admitted == 10 + 97
    assert node.limits.refused == {"requests": 10_001 - admitted, "written_bytes": 0}
    assert node.wait_s(GET, "bob") == 0


def test_a_large_write_is_paid_off_at_the_time_that_the_error_names() -> None:
    """Reads go on meanwhile, and refused writes use up nothing."""
    node = Node()
    assert node.wait_s(SET) == 0
    assert [node.wait_s(SET) for _ in range(20)] == [2.001] * 20
    assert node.wait_s(GET) == 0
    node.time = 2
    assert node.wait_s(SET) > 0
    node.time = 2.002
    assert node.wait_s(SET) == 0


def test_watches_and_administration_are_not_limited() -> None:
    """A user in debt keeps its watches, and can still change its limit."""
    node = Node()
    node.wait_s(kv_pb2.BatchRequest(operations=[{"get": GET}] * 100))
    assert node.wait_s(GET) == 9.1
    limited = {name for name, method in METHODS.items() if method.is_rate_limited}
    records = {name for name in METHODS if name.startswith((KV, QUERIES, INDEXES, USAGE, SIMPLE))}
    records |= {f"{BACKUPS}/ReadInstant", f"{BACKUPS}/ReadJournal", f"{BACKUPS}/RestoreRecords"}
    assert limited == {*records, "ringhold.v1.Cluster/Explain"} - {f"{KV}/Watch"}


def test_a_debt_follows_the_rules() -> None:
    """A higher limit pays it off faster, and it ends with its user."""
    node = Node()
    node.wait_s(SET)
    node.rules = RULES.changed([replace(SLOW, written_bytes_per_s_max=2001)])
    assert node.wait_s(SET) == 1
    node.rules = RULES.changed([DeleteUser("ann")])
    node.wait_s(GET, "bob")
    node.rules = RULES
    assert node.wait_s(SET) == 0


@pytest.mark.parametrize(
    ("request_", "cost"),
    [
        (GET, (1, 0)),
        (SET, (1, 3000)),
        (engine_pb2.DeleteRequest(key=b"k"), (1, 3)),
        (kv_pb2.BatchRequest(), (1, 0)),
        (kv_pb2.BatchRequest(operations=[{"get": GET}, {"set": SET}]), (2, 3003)),
        (kv_pb2.TransactRequest(then=[{"get": GET}, {"set": SET}], otherwise=[{"set": SET}]), (3, 6006)),
        (kv_pb2.TransactRequest(when=[{"key": key} for key in (b"a", b"b", b"b")]), (2, 0)),
        (kv_pb2.TransactRequest(when=[{"key": b"a", "value": bytes(2000)}]), (1, 2006)),
    ],
)
def test_the_cost_of_a_request(request_, cost: tuple[int, int]) -> None:
    """Each operation is a request, and only mutations and large comparisons have written bytes."""
    assert cost_of(method_of(request_), request_) == cost


def test_the_highest_limit_of_the_roles_that_have_one_holds() -> None:
    """A role without a limit does not lift that of another."""
    rules = RULES.changed([Role("fast", requests_per_s_max=50), User("ann", ("admin", "fast", "slow"))])
    limits = {name: (its.requests_per_s_max, its.written_bytes_per_s_max) for name, its in rules.permissions().items()}
    assert limits == {"ann": (50, 1000), "bob": (10, 1000), "root": (0, 0)}


@pytest.mark.parametrize("limit", [-1, 2**53, 0.5, "5", True, None])
def test_a_limit_is_a_whole_number(limit) -> None:
    """One that JSON and protobuf carry exactly."""
    with pytest.raises(InvalidAccessRules, match="a whole number"):
        Role("r", requests_per_s_max=limit)


def test_only_limits_that_are_set_reach_other_nodes() -> None:
    before = initial_topology("c", "c1", 8, 1, [node_record("a")])
    for role in (SLOW, Role(SLOW.name, SLOW.grants)):
        after = change_access(before, [role])
        change = TopologyChange.between(before, after)
        assert (Topology.from_json(after.to_json()), decode_change(encode_change(change))) == (after, change)
        assert (
            b"per_s" in after.to_json() if role.has_limits else b"per_s" not in after.to_json() + encode_change(change)
        )
        assert (operation_of(message_of(role)), message_of(role).HasField("put_role")) == (role, not role.has_limits)
