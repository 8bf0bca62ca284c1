"""The Python client: `Client` for threads, `AsyncClient` for asyncio. See docs/reference/python.md.

`__all__` is the one list of public names, and `ringhold` offers the same. The modules below this one are private.

Start at _async/client.py, from which _blocking/ is generated. Both leave their decisions to _core/, and connect through
_transport/. _collections/ is the object mapper. operations.py and results.py have the public types.
"""

from importlib import import_module as _import_module
from typing import TYPE_CHECKING

from ...core.language.indexes.index_values import decode_index_value, encode_index_value
from ...core.wire.access_requests import AccessChange, AccessList, AuthenticatedUser, TokenDescription
from ...core.wire.declared_indexes import DeclaredIndex, DeclaredIndexState
from ...ring.access import (
    DeleteAllUsers,
    DeleteRole,
    DeleteUser,
    Grant,
    RevokeToken,
    Right,
    Role,
    Token,
    User,
)
from ..errors import (
    AccessDenied,
    BatchFailed,
    ChangeRefused,
    ClusterMismatch,
    Compacted,
    ConditionNotMet,
    Conflict,
    DataLoss,
    DuplicateValue,
    Incomplete,
    InDoubt,
    InvalidRequest,
    KeyNotFound,
    MigrationFailed,
    Overloaded,
    PartlyPatched,
    QuotaExceeded,
    RateLimited,
    ReadOnly,
    Reason,
    RingholdError,
    RingholdWarning,
    TimedOut,
    TransactionConflict,
    Unavailable,
    Unsupported,
)
from ._blocking.admin import Admin
from ._blocking.client import Client
from ._blocking.iterators import Matches, Results
from ._blocking.mapping import RecordMapping
from ._blocking.queries import Query
from ._blocking.recipes import Counter, Election, Lock, RateLimiter
from ._blocking.transact import Transaction
from ._blocking.view import View, ViewTransaction
from ._blocking.watch import Watch
from ._core.cluster_operations import (
    AddNodes,
    ClusterOperation,
    CordonNode,
    DecommissionNode,
    RaiseFeatureLevel,
    RecommissionNode,
    RemoveNode,
    SetHealAfter,
    SetHistory,
    SetMaintenance,
    SetReplicationFactor,
    UncordonNode,
)
from ._core.config import ClientConfig
from ._core.retry_groups import OperationResult
from ._core.usage import PrefixUsage, QuotaUsage, Usage
from ._core.value_codecs import Codec
from ._transport.tls import Tls
from .operations import (
    AnyOf,
    Between,
    Compare,
    CompareField,
    CompareNumber,
    Consistency,
    Delete,
    Get,
    Increment,
    Operation,
    Patch,
    PatchProgress,
    Set,
    StartsWith,
    Touch,
)
from .results import (
    BackupSlot,
    Change,
    ChangeHistory,
    ChangeKind,
    ClusterActivity,
    ClusterChange,
    ClusterStatus,
    ClusterTopology,
    CompletedBackup,
    ContinuousBackup,
    ExpiringUser,
    Explanation,
    Healing,
    HealingWait,
    HealthProblem,
    HeavyCaller,
    Holder,
    HotKey,
    IndexSize,
    Match,
    Move,
    MutationResult,
    Node,
    NodeActivity,
    NodeLoad,
    NodeStatus,
    NodeWork,
    OutcomeTables,
    Partition,
    PlannedMove,
    PurgePlan,
    PurgeProgress,
    QueryExplanation,
    Record,
    ReplicaCopy,
    RequestOutcome,
    RequestStages,
    Resolution,
    SilentNode,
    SlowRequest,
    TransactionResult,
    UnhealthyReplica,
    UnreachableNode,
    ValueCount,
    WaitingTransactions,
    WithPrevious,
)

if TYPE_CHECKING:
    from ...core.language.aggregates.results import Aggregate, AggregateGroup
    from ._async.admin import AsyncAdmin
    from ._async.client import AsyncClient
    from ._async.iterators import AsyncMatches, AsyncResults
    from ._async.queries import AsyncQuery
    from ._async.recipes import AsyncCounter, AsyncElection, AsyncLock, AsyncRateLimiter
    from ._async.transact import AsyncTransaction
    from ._async.transaction_queries import AsyncTransactionQuery
    from ._async.transactions import AsyncTransactionScope
    from ._async.view import AsyncView, AsyncViewTransaction
    from ._async.watch import AsyncWatch
    from ._blocking.transaction_queries import TransactionQuery
    from ._blocking.transactions import TransactionScope
    from ._collections._async.collection import AsyncCollection
    from ._collections._blocking.collection import Collection
    from ._collections.checks import RecordProblem
    from ._collections.indexes.definitions import Index
    from ._collections.migrations import MigrationProgress
    from ._core.model_mismatch import ModelMismatch
else:
    _LOADED_ON_USE = {
        "ringhold.core.language.aggregates.results": ("Aggregate", "AggregateGroup"),
        "._async.admin": ("AsyncAdmin",),
        "._async.client": ("AsyncClient",),
        "._collections._async.collection": ("AsyncCollection",),
        "._async.iterators": ("AsyncMatches", "AsyncResults"),
        "._async.queries": ("AsyncQuery",),
        "._async.recipes": ("AsyncCounter", "AsyncElection", "AsyncLock", "AsyncRateLimiter"),
        "._async.transact": ("AsyncTransaction",),
        "._async.transaction_queries": ("AsyncTransactionQuery",),
        "._async.transactions": ("AsyncTransactionScope",),
        "._async.view": ("AsyncView", "AsyncViewTransaction"),
        "._async.watch": ("AsyncWatch",),
        "._collections._blocking.collection": ("Collection",),
        "._blocking.transaction_queries": ("TransactionQuery",),
        "._blocking.transactions": ("TransactionScope",),
        "._collections.checks": ("RecordProblem",),
        "._collections.indexes.definitions": ("Index",),
        "._collections.migrations": ("MigrationProgress",),
        "._core.model_mismatch": ("ModelMismatch",),
    }

    def __getattr__(name: str) -> type:
        """Loads the code for asyncio, models, aggregates and `transaction` on first use, for a faster start."""
        for module, names in _LOADED_ON_USE.items():
            if name in names:
                return globals().setdefault(name, getattr(_import_module(module, __name__), name))
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


__all__ = [
    "AccessChange",
    "AccessDenied",
    "AccessList",
    "AddNodes",
    "Admin",
    "Aggregate",
    "AggregateGroup",
    "AnyOf",
    "AsyncAdmin",
    "AsyncClient",
    "AsyncCollection",
    "AsyncCounter",
    "AsyncElection",
    "AsyncLock",
    "AsyncMatches",
    "AsyncQuery",
    "AsyncRateLimiter",
    "AsyncResults",
    "AsyncTransaction",
    "AsyncTransactionQuery",
    "AsyncTransactionScope",
    "AsyncView",
    "AsyncViewTransaction",
    "AsyncWatch",
    "AuthenticatedUser",
    "BackupSlot",
    "BatchFailed",
    "Between",
    "Change",
    "ChangeHistory",
    "ChangeKind",
    "ChangeRefused",
    "Client",
    "ClientConfig",
    "ClusterActivity",
    "ClusterChange",
    "ClusterMismatch",
    "ClusterOperation",
    "ClusterStatus",
    "ClusterTopology",
    "Codec",
    "Collection",
    "Compacted",
    "Compare",
    "CompareField",
    "CompareNumber",
    "CompletedBackup",
    "ConditionNotMet",
    "Conflict",
    "Consistency",
    "ContinuousBackup",
    "CordonNode",
    "Counter",
    "DataLoss",
    "DeclaredIndex",
    "DeclaredIndexState",
    "DecommissionNode",
    "Delete",
    "DeleteAllUsers",
    "DeleteRole",
    "DeleteUser",
    "DuplicateValue",
    "Election",
    "ExpiringUser",
    "Explanation",
    "Get",
    "Grant",
    "Healing",
    "HealingWait",
    "HealthProblem",
    "HeavyCaller",
    "Holder",
    "HotKey",
    "InDoubt",
    "Incomplete",
    "Increment",
    "Index",
    "IndexSize",
    "InvalidRequest",
    "KeyNotFound",
    "Lock",
    "Match",
    "Matches",
    "MigrationFailed",
    "MigrationProgress",
    "ModelMismatch",
    "Move",
    "MutationResult",
    "Node",
    "NodeActivity",
    "NodeLoad",
    "NodeStatus",
    "NodeWork",
    "Operation",
    "OperationResult",
    "OutcomeTables",
    "Overloaded",
    "Partition",
    "PartlyPatched",
    "Patch",
    "PatchProgress",
    "PlannedMove",
    "PrefixUsage",
    "PurgePlan",
    "PurgeProgress",
    "Query",
    "QueryExplanation",
    "QuotaExceeded",
    "QuotaUsage",
    "RaiseFeatureLevel",
    "RateLimited",
    "RateLimiter",
    "ReadOnly",
    "Reason",
    "RecommissionNode",
    "Record",
    "RecordMapping",
    "RecordProblem",
    "RemoveNode",
    "ReplicaCopy",
    "RequestOutcome",
    "RequestStages",
    "Resolution",
    "Results",
    "RevokeToken",
    "Right",
    "RingholdError",
    "RingholdWarning",
    "Role",
    "Set",
    "SetHealAfter",
    "SetHistory",
    "SetMaintenance",
    "SetReplicationFactor",
    "SilentNode",
    "SlowRequest",
    "StartsWith",
    "TimedOut",
    "Tls",
    "Token",
    "TokenDescription",
    "Touch",
    "Transaction",
    "TransactionConflict",
    "TransactionQuery",
    "TransactionResult",
    "TransactionScope",
    "Unavailable",
    "UncordonNode",
    "UnhealthyReplica",
    "UnreachableNode",
    "Unsupported",
    "Usage",
    "User",
    "ValueCount",
    "View",
    "ViewTransaction",
    "WaitingTransactions",
    "Watch",
    "WithPrevious",
    "decode_index_value",
    "encode_index_value",
]
