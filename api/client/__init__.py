"""The Python client: `Client` for threads, `AsyncClient` for asyncio. See docs/client.md."""

from typing import TYPE_CHECKING

from ...ring.access import DeleteAllUsers, DeleteRole, DeleteUser, Grant, RevokeToken, Right, Role, Token, User
from .. import deprecated
from .access import AccessChange, AccessList, AuthenticatedUser, TokenDescription
from .async_recipes import AsyncCounter, AsyncElection, AsyncLock, AsyncRateLimiter
from .async_view import AsyncView, AsyncViewTransaction
from .async_watch import AsyncWatch
from .asynchronous import AsyncClient, AsyncMatches, AsyncResults, AsyncTransaction
from .blocking import Client, Matches, Results, Transaction
from .blocking_recipes import Counter, Election, Lock, RateLimiter
from .blocking_view import View, ViewTransaction
from .blocking_watch import Watch
from .cluster_operations import (
    AddNodes,
    ClusterOperation,
    CordonNode,
    DecommissionNode,
    RaiseFeatureLevel,
    RecommissionNode,
    RemoveNode,
    SetReplicationFactor,
    UncordonNode,
)
from .config import ClientConfig
from .index_values import decode_index_value, encode_index_value
from .mapping import RecordMapping
from .operations import Between, Compare, Consistency, Delete, Get, Increment, Operation, Set, StartsWith, Touch
from .results import (
    Change,
    ChangeKind,
    ClusterChange,
    ClusterStatus,
    ClusterTopology,
    Explanation,
    HealthProblem,
    Holder,
    IndexSize,
    Match,
    Move,
    MutationResult,
    Node,
    NodeLoad,
    NodeStatus,
    OutcomeTables,
    Partition,
    PlannedMove,
    Record,
    RequestOutcome,
    Resolution,
    TransactionResult,
    UnhealthyReplica,
    UnreachableNode,
    WithPrevious,
)
from .retry_groups import OperationResult
from .tls import Tls
from .value_codecs import Codec

if TYPE_CHECKING:
    from ..deprecated import *  # noqa: F403

__all__ = [
    "AccessChange",
    "AccessList",
    "AddNodes",
    "AsyncClient",
    "AsyncCounter",
    "AsyncElection",
    "AsyncLock",
    "AsyncMatches",
    "AsyncRateLimiter",
    "AsyncResults",
    "AsyncTransaction",
    "AsyncView",
    "AsyncViewTransaction",
    "AsyncWatch",
    "AuthenticatedUser",
    "Between",
    "Change",
    "ChangeKind",
    "Client",
    "ClientConfig",
    "ClusterChange",
    "ClusterOperation",
    "ClusterStatus",
    "ClusterTopology",
    "Codec",
    "Compare",
    "Consistency",
    "CordonNode",
    "Counter",
    "DecommissionNode",
    "Delete",
    "DeleteAllUsers",
    "DeleteRole",
    "DeleteUser",
    "Election",
    "Explanation",
    "Get",
    "Grant",
    "HealthProblem",
    "Holder",
    "Increment",
    "IndexSize",
    "Lock",
    "Match",
    "Matches",
    "Move",
    "MutationResult",
    "Node",
    "NodeLoad",
    "NodeStatus",
    "Operation",
    "OperationResult",
    "OutcomeTables",
    "Partition",
    "PlannedMove",
    "RaiseFeatureLevel",
    "RateLimiter",
    "RecommissionNode",
    "Record",
    "RecordMapping",
    "RemoveNode",
    "RequestOutcome",
    "Resolution",
    "Results",
    "RevokeToken",
    "Right",
    "Role",
    "Set",
    "SetReplicationFactor",
    "StartsWith",
    "Tls",
    "Token",
    "TokenDescription",
    "Touch",
    "Transaction",
    "TransactionResult",
    "UncordonNode",
    "UnhealthyReplica",
    "UnreachableNode",
    "User",
    "View",
    "ViewTransaction",
    "Watch",
    "WithPrevious",
    "decode_index_value",
    "encode_index_value",
]

deprecated.add_to_client(__name__)
