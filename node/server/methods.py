"""The table of all methods for clients. A method that is not in it can't be served at any interface.

server/dispatcher.py does for each request what its row says. A test compares the table with the .proto files.
"""

from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass
from functools import partial
from typing import Any, Final, Literal

from google.protobuf.message import Message

from ...api.errors import Reason
from ...api.limits import Limits
from ...api.proto.api import distributed_storage_engine_pb2 as engine_pb2
from ...api.proto.ringhold.v1 import (
    auth_pb2,
    backups_pb2,
    cluster_pb2,
    indexes_pb2,
    kv_pb2,
    queries_pb2,
    turns_pb2,
    usage_pb2,
)
from ...core.wire.access import grant_messages
from ...core.wire.filtered import with_plain_match, with_plain_query
from ...gossip.cluster_secrets import ClusterSecrets
from ...ring.access import Grant, Permissions, Right
from ..control.admin.access_commands import AccessCommands
from ..control.admin.activity import ActivityCollector
from ..control.admin.explanation import KeyExplainer
from ..control.admin.quota_commands import QuotaCommands
from ..control.admin.scrub_reports import ScrubReports
from ..control.admin.status import ClusterStatusCollector
from ..control.backups.restoring import check_restored_batch
from ..control.backups.service import BackupService
from ..control.indexes.service import IndexService
from ..control.purge.coordinator import PurgeCoordinator
from ..control.rebalance.admin_commands import AdminCommands
from ..requests.gateway.batches import check_batch
from ..requests.gateway.gateway import Gateway
from ..requests.gateway.transaction_requests import check_transaction_size
from ..requests.query.execution.aggregates import check_aggregation_lists
from ..requests.query.execution.query_pages import check_order_length, check_query_lists
from ..requests.query.planning.selection_ranges import check_lengths
from ..requests.transactions.turns import check_key_count
from . import earlier_clients, whole_cluster
from .access import permission_checks
from .access.permission_checks import AccessPolicy, anybody, needs, needs_for_key, needs_for_range
from .access.purge_tokens import with_signed_token
from .access.token_cipher import with_encrypted_tokens
from .admission.request_limits import check_access_change, check_cluster_change
from .distributed_storage_engine import SimpleService
from .reordered_filters import in_any_order

KV = "ringhold.v1.KV"
QUERIES = "ringhold.v1.Queries"
TURNS = "ringhold.v1.Turns"
CLUSTER = "ringhold.v1.Cluster"
AUTH = "ringhold.v1.Auth"
INDEXES = "ringhold.v1.Indexes"
BACKUPS = "ringhold.v1.Backups"
USAGE = "ringhold.v1.Usage"
SIMPLE = "api.DistributedStorageEngine"
SERVICES = (KV, QUERIES, TURNS, CLUSTER, AUTH, INDEXES, BACKUPS, USAGE, SIMPLE)


@dataclass(frozen=True, slots=True, kw_only=True)
class Backends:
    """The parts of a node that have the handlers."""

    gateway: Gateway
    status: ClusterStatusCollector
    activity: ActivityCollector
    explainer: KeyExplainer
    admin: AdminCommands
    access: AccessCommands
    indexes: IndexService
    backups: BackupService
    scrubs: ScrubReports
    purges: PurgeCoordinator
    quotas: QuotaCommands
    secrets: ClusterSecrets
    ip_of: Callable[[str], str] = lambda _: ""


@dataclass(frozen=True, slots=True, eq=False)
class Method(AccessPolicy):
    """One method of the API. `handler` picks its handler from the `Backends`, and `kind` says how that is called:

    * unary: `await handler(request, deadline)`. With `takes_user` it also gets the `Permissions`, if there are users.
    * change: `await handler(request, deadline, author)`. The audit log gets the request and its outcome.
    * stream: `handler(request)` yields responses, without a deadline. The audit log gets the request.
    * watch: the `Watches` of the gateway.
    """

    request_type: type[Message]
    handler: Callable[[Backends], Any]
    _: KW_ONLY
    kind: Literal["unary", "change", "stream", "watch"] = "unary"
    takes_user: bool = False
    """The outcome of a request is stored for its user, or the response depends on the user."""
    takes_request_id: bool = False
    """A write can have a request ID (request_ids.py). If its message has no such field, the handler has the keyword."""
    batch_field: str = ""
    """The field of an `Operation` that has this request in a batch or a transaction, with the same permission."""
    lane: Literal["writes", "batches", "queries"] | None = None
    """The admission queue. None never waits: a Get costs little more than its refusal, and operators must get in."""
    later_lane: Literal["large_lookups"] | None = None
    """The queue for a request that turns out to be large. After the user, the handler gets its `LaneChange`."""
    is_for_operators: bool = False
    """Whether a request may use a part of the `FairShare` reserve even if its caller has used up the limit."""
    unwrap: Callable[[Any], Message] | None = None
    """Undoes the form in which the Python client sends a request with a filter. Runs before all checks."""
    check_lists: Callable[[Any, Limits], object] | None = None
    """Raises InvalidRequest if a list is too long, without looping over it. Runs before `check`, which may do so."""
    check_stock_request: Callable[[Any], None] | None = None
    """Refuses from a stock gRPC client what REST and Ringhold's own clients refuse before they send it."""
    long_list_reason: Reason = Reason.MESSAGE_TOO_LARGE
    """The reason for a list that is too long even to be parsed."""


async def describe_user(_request: Message, _deadline: float, user: Permissions | None = None) -> Message:
    if user is None:
        return auth_pb2.WhoAmIResponse()
    grants = [Grant(right, prefix) for right, prefixes in user.prefixes.items() for prefix in prefixes]
    if user.allows(Right.ADMIN):  # it includes these permissions
        grants = [grant for grant in grants if grant.right not in (Right.INDEX, Right.BACKUP, Right.QUOTA)]
    return auth_pb2.WhoAmIResponse(
        user=user.user,
        grants=grant_messages(grants),
        requests_per_s_max=user.requests_per_s_max,
        written_bytes_per_s_max=user.written_bytes_per_s_max,
    )


def paged(node: Backends, handler: Callable[..., Any]) -> Callable[..., Any]:
    return in_any_order(handler, lambda: node.gateway.feature_level)


READS, WRITES = needs_for_key(Right.READ), needs_for_key(Right.WRITE)

mutation = partial(Method, mutates=True, takes_user=True, lane="writes")
identified_mutation = partial(mutation, takes_request_id=True)
administration = partial(Method, is_for_operators=True, is_rate_limited=False)
"""A method without a rate limit: clients need the topology, and administrators must be able to undo a limit."""

# fmt: off
OPERATIONS: Final = (
    Method(f"{KV}/Get", kv_pb2.GetRequest, lambda node: node.gateway.get, check=READS, batch_field="get"),
    # The index entries of a Set need no `check_lists`: only `Limits.check_indexes` reads them, up to the limit.
    identified_mutation(f"{KV}/Set", kv_pb2.SetRequest, lambda node: node.gateway.mutate,
                        check=permission_checks.check_write, batch_field="set",
                        long_list_reason=Reason.TOO_MANY_INDEX_ENTRIES),
    identified_mutation(f"{KV}/Delete", kv_pb2.DeleteRequest, lambda node: node.gateway.mutate,
                        check=permission_checks.check_write, batch_field="delete"),
    identified_mutation(f"{KV}/Increment", kv_pb2.IncrementRequest, lambda node: node.gateway.mutate,
                        check=needs_for_key(Right.READ, Right.WRITE), batch_field="increment"),
    identified_mutation(f"{KV}/Touch", kv_pb2.TouchRequest, lambda node: node.gateway.mutate,
                        check=WRITES, batch_field="touch"),
    # Patch needs the read permission because its refusals reveal the value. `check_patch` counts its list first.
    identified_mutation(f"{KV}/Patch", kv_pb2.PatchRequest, lambda node: node.gateway.mutate,
                        check=needs_for_key(Right.READ, Right.WRITE), batch_field="patch",
                        long_list_reason=Reason.PATCH_INVALID),
)
"""The methods on one record, which can also be a part of a batch or a transaction."""

OPERATION_CHECKS: Final = {method.batch_field: method.check for method in OPERATIONS}

METHODS: Final = {method.name: method for method in (
    *OPERATIONS,
    Method(f"{KV}/Batch", kv_pb2.BatchRequest, lambda node: node.gateway.batch,
           check=anybody, operation_checks=OPERATION_CHECKS, takes_user=True, takes_request_id=True, lane="batches",
           check_lists=check_batch, long_list_reason=Reason.BATCH_TOO_LARGE),
    identified_mutation(f"{KV}/Transact", kv_pb2.TransactRequest, lambda node: node.gateway.transact,
                        check=permission_checks.needs_for_transaction(OPERATION_CHECKS),
                        check_lists=check_transaction_size, long_list_reason=Reason.TRANSACTION_INVALID),
    Method(f"{KV}/Resolve", kv_pb2.ResolveRequest, lambda node: node.gateway.resolve,
           check=WRITES, takes_user=True, lane="writes"),
    Method(f"{KV}/GetByIndex", kv_pb2.GetByIndexRequest,
           lambda node: paged(node, with_encrypted_tokens(node.gateway.get_by_index, node.secrets)),
           check=permission_checks.check_query, takes_user=True, lane="queries", later_lane="large_lookups",
           unwrap=with_plain_match, check_lists=check_lengths, long_list_reason=Reason.QUERY_INVALID),
    Method(f"{KV}/Scan", kv_pb2.ScanRequest, lambda node: paged(node, node.gateway.scan),
           check=needs_for_range(Right.READ), takes_user=True, lane="queries", later_lane="large_lookups",
           unwrap=with_plain_match),
    # DeleteRange needs the read permission because its tokens contain keys.
    mutation(f"{KV}/DeleteRange", kv_pb2.DeleteRangeRequest, lambda node: paged(node, node.gateway.delete_range),
             check=needs_for_range(Right.READ, Right.WRITE), lane="queries", unwrap=with_plain_match,
             check_stock_request=whole_cluster.check_range),
    mutation(f"{KV}/DeleteMatches", kv_pb2.DeleteMatchesRequest,
             lambda node: paged(node, with_encrypted_tokens(node.gateway.delete_matches, node.secrets)),
             check=permission_checks.check_delete_matches, lane="queries", long_list_reason=Reason.QUERY_INVALID,
             check_lists=lambda request, limits: check_lengths(request.query, limits), unwrap=with_plain_query),
    Method(f"{KV}/ListIndexes", kv_pb2.ListIndexesRequest,
           lambda node: with_encrypted_tokens(lambda page, by, _: node.gateway.list_indexes(page, by), node.secrets),
           check=needs(Right.CLUSTER_VIEW), takes_user=True, lane="queries"),
    # A watch is checked again while it runs, and is limited by `watches_max`.
    Method(f"{KV}/Watch", kv_pb2.WatchRequest, lambda node: node.gateway.watches,
           kind="watch", check=permission_checks.check_watch, is_rate_limited=False),

    Method(f"{QUERIES}/Query", queries_pb2.QueryRequest,
           lambda node: paged(node, with_encrypted_tokens(node.gateway.query, node.secrets)),
           check=permission_checks.needs_for_criteria(Right.READ), takes_user=True,
           lane="queries", later_lane="large_lookups",
           check_lists=check_query_lists, long_list_reason=Reason.QUERY_INVALID),
    # The tokens of Aggregate need no cipher: they have only keys with the prefix.
    Method(f"{QUERIES}/Aggregate", queries_pb2.AggregateRequest, lambda node: paged(node, node.gateway.aggregate),
           check=permission_checks.needs_for_criteria(Right.READ), takes_user=True,
           lane="queries", later_lane="large_lookups",
           check_lists=check_aggregation_lists, long_list_reason=Reason.QUERY_INVALID),
    mutation(f"{QUERIES}/DeleteByCriteria", queries_pb2.DeleteByCriteriaRequest,
             lambda node: paged(node, with_encrypted_tokens(node.gateway.delete_by_criteria, node.secrets)),
             check_stock_request=whole_cluster.check_criteria,
             check=permission_checks.needs_for_criteria(Right.READ, Right.WRITE), lane="queries"),
    mutation(f"{QUERIES}/PatchMatches", queries_pb2.PatchMatchesRequest,
             lambda node: paged(node, with_encrypted_tokens(node.gateway.patch_matches, node.secrets)),
             check=permission_checks.needs_for_criteria(Right.READ, Right.WRITE), lane="queries",
             long_list_reason=Reason.PATCH_INVALID),
    # PatchFirst waits for commits and for competing calls, so in the narrow lane of queries it would hold those up.
    identified_mutation(f"{QUERIES}/PatchFirst", queries_pb2.PatchFirstRequest, lambda node: node.gateway.patch_first,
                        check=permission_checks.needs_for_criteria(Right.READ, Right.WRITE), lane="batches",
                        check_lists=lambda request, _: check_order_length(request.order_by),
                        long_list_reason=Reason.PATCH_INVALID),

    # Turns have no rate limit: their number depends on contention, and a refused EndTurn would block the waiters.
    Method(f"{TURNS}/TakeTurn", turns_pb2.TakeTurnRequest, lambda node: node.gateway.turns.take,
           check=permission_checks.check_turn, takes_user=True, is_rate_limited=False,
           check_lists=check_key_count, long_list_reason=Reason.TRANSACTION_INVALID),
    Method(f"{TURNS}/EndTurn", turns_pb2.EndTurnRequest, lambda node: node.gateway.turns.end,
           check=anybody, takes_user=True, is_rate_limited=False),

    # Every client needs the topology to find the leader of a key.
    administration(f"{CLUSTER}/Topology", cluster_pb2.TopologyRequest,
                   lambda node: lambda _, deadline: node.status.topology(deadline, node.ip_of, node.gateway.limits),
                   check=anybody, is_diagnostic=True),
    administration(f"{CLUSTER}/Status", cluster_pb2.StatusRequest,
                   lambda node: lambda _, deadline: node.status.status(deadline),
                   check=needs(Right.CLUSTER_VIEW), is_diagnostic=True),
    administration(f"{CLUSTER}/Activity", cluster_pb2.ActivityRequest, lambda node: node.activity.collect,
                   check=needs(Right.CLUSTER_VIEW), takes_user=True),
    administration(f"{CLUSTER}/Explain", cluster_pb2.ExplainRequest,
                   lambda node: lambda request, deadline: node.explainer.explain(request.key, deadline),
                   check=READS, is_rate_limited=True),
    administration(f"{CLUSTER}/Change", cluster_pb2.ChangeRequest, lambda node: node.admin.execute,
                   kind="change", check=needs(Right.CLUSTER_CHANGE),
                   check_lists=check_cluster_change, long_list_reason=Reason.CHANGE_INVALID),
    administration(f"{CLUSTER}/Scrub", cluster_pb2.ScrubRequest, lambda node: node.scrubs.scrub,
                   kind="stream", check=needs(Right.CLUSTER_CHANGE)),
    administration(f"{CLUSTER}/BeginPurge", cluster_pb2.BeginPurgeRequest,
                   lambda node: with_signed_token(node.purges.begin, node.secrets),
                   kind="change", check=needs(Right.CLUSTER_CHANGE)),
    administration(f"{CLUSTER}/ContinuePurge", cluster_pb2.ContinuePurgeRequest,
                   lambda node: with_signed_token(node.purges.advance, node.secrets),
                   check=needs(Right.CLUSTER_CHANGE)),

    administration(f"{AUTH}/WhoAmI", auth_pb2.WhoAmIRequest, lambda _: describe_user, check=anybody, takes_user=True),
    administration(f"{AUTH}/ListAccess", auth_pb2.ListAccessRequest, lambda node: node.access.list_access,
                   check=needs(Right.ADMIN)),
    administration(f"{AUTH}/ChangeAccess", auth_pb2.ChangeAccessRequest, lambda node: node.access.change_access,
                   kind="change", check=permission_checks.check_rules_change, can_create_users=True,
                   check_lists=check_access_change, long_list_reason=Reason.CHANGE_INVALID),

    Method(f"{INDEXES}/CreateIndex", indexes_pb2.CreateIndexRequest, lambda node: node.indexes.create,
           kind="change", check=permission_checks.check_index_creation, lane="queries",
           long_list_reason=Reason.INDEX_DEFINITION_INVALID),
    Method(f"{INDEXES}/ListDefinitions", indexes_pb2.ListDefinitionsRequest, lambda node: node.indexes.list_definitions,
           check=anybody, takes_user=True, lane="queries"),
    Method(f"{INDEXES}/DropIndex", indexes_pb2.DropIndexRequest, lambda node: node.indexes.drop, kind="change",
           check=permission_checks.check_index_drop, lane="queries"),
    Method(f"{INDEXES}/RebuildIndex", indexes_pb2.RebuildIndexRequest, lambda node: node.indexes.rebuild,
           kind="change", check=permission_checks.check_index_rebuild, lane="queries",
           long_list_reason=Reason.INDEX_DEFINITION_INVALID),
    Method(f"{INDEXES}/CancelRebuild", indexes_pb2.CancelRebuildRequest, lambda node: node.indexes.cancel_rebuild,
           kind="change", check=permission_checks.check_index_rebuild, lane="queries"),

    administration(f"{BACKUPS}/BeginInstant", backups_pb2.BeginInstantRequest, lambda node: node.backups.begin,
                   kind="change", check=needs(Right.BACKUP), check_stock_request=earlier_clients.refuse_backup),
    # ReadInstant has no lane, which would take its pauses for overload. The replicas limit their readers.
    Method(f"{BACKUPS}/ReadInstant", backups_pb2.ReadInstantRequest, lambda node: node.backups.read,
           check=needs(Right.BACKUP)),
    administration(f"{BACKUPS}/KeepInstant", backups_pb2.KeepInstantRequest, lambda node: node.backups.keep,
                   check=needs(Right.BACKUP)),
    administration(f"{BACKUPS}/EndInstant", backups_pb2.EndInstantRequest, lambda node: node.backups.end,
                   kind="change", check=needs(Right.BACKUP)),
    administration(f"{BACKUPS}/RecordBackup", backups_pb2.RecordBackupRequest, lambda node: node.backups.record,
                   kind="change", check=needs(Right.BACKUP)),
    administration(f"{BACKUPS}/TakePoint", backups_pb2.TakePointRequest, lambda node: node.backups.take_point,
                   check=needs(Right.BACKUP), check_stock_request=earlier_clients.refuse_backup),
    Method(f"{BACKUPS}/ReadJournal", backups_pb2.ReadJournalRequest, lambda node: node.backups.read_journal,
           check=needs(Right.BACKUP)),
    administration(f"{BACKUPS}/EndJournal", backups_pb2.EndJournalRequest, lambda node: node.backups.end_journal,
                   kind="change", check=needs(Right.BACKUP)),
    administration(f"{BACKUPS}/RecordPoint", backups_pb2.RecordPointRequest, lambda node: node.backups.record_point,
                   check=needs(Right.BACKUP)),
    administration(f"{BACKUPS}/GetMode", backups_pb2.GetModeRequest, lambda node: node.backups.get_mode,
                   check=needs(Right.BACKUP)),
    administration(f"{BACKUPS}/ChangeMode", backups_pb2.ChangeModeRequest, lambda node: node.backups.change_mode,
                   kind="change", check=needs(Right.ADMIN)),
    administration(f"{BACKUPS}/AdvanceStandby", backups_pb2.AdvanceStandbyRequest,
                   lambda node: node.backups.advance_standby, check=needs(Right.ADMIN)),
    # Restoring chooses versions, which no write permission allows.
    administration(f"{BACKUPS}/PrepareRestore", backups_pb2.PrepareRestoreRequest,
                   lambda node: node.backups.prepare_restore, kind="change", check=needs(Right.ADMIN),
                   check_stock_request=earlier_clients.refuse_backup),
    mutation(f"{BACKUPS}/RestoreRecords", backups_pb2.RestoreRecordsRequest, lambda node: node.backups.restore,
             check=needs(Right.ADMIN), lane="batches", check_stock_request=earlier_clients.refuse_backup,
             check_lists=check_restored_batch, long_list_reason=Reason.BATCH_TOO_LARGE),

    # CountUsage counts only what the user may read. It has no lane, which would take a long count for overload.
    Method(f"{USAGE}/CountUsage", usage_pb2.CountUsageRequest, lambda node: node.gateway.usage.count,
           check=permission_checks.check_usage, takes_user=True),
    administration(f"{USAGE}/ChangeQuota", usage_pb2.ChangeQuotaRequest, lambda node: node.quotas.change,
                   kind="change", check=permission_checks.check_quota, is_rate_limited=True),
    Method(f"{USAGE}/ListQuotas", usage_pb2.ListQuotasRequest, lambda node: node.quotas.list_quotas,
           check=anybody, takes_user=True),

    Method(f"{SIMPLE}/Get", engine_pb2.GetRequest, lambda node: SimpleService(node.gateway).get, check=READS),
    identified_mutation(f"{SIMPLE}/Set", engine_pb2.SetRequest, lambda node: SimpleService(node.gateway).set,
                        check=WRITES),
    identified_mutation(f"{SIMPLE}/Delete", engine_pb2.DeleteRequest, lambda node: SimpleService(node.gateway).delete,
                        check=WRITES),
    Method(f"{SIMPLE}/GetByIndex", engine_pb2.GetByIndexRequest, lambda node: SimpleService(node.gateway).get_by_index,
           check=lambda user, request: permission_checks.require(user, Right.QUERY, request.index.encode()),
           takes_user=True, lane="queries", later_lane="large_lookups"),
)}
# fmt: on

METRICS: Final = AccessPolicy("/metrics", check=needs(Right.METRICS), is_rate_limited=False, is_diagnostic=True)
"""A page of the HTTP port. It does not pass the dispatcher, because it must be served while the node is not ready."""


def may_have_written(method: Method, request: object) -> bool:
    if isinstance(request, kv_pb2.BatchRequest):
        return any(not each.HasField("get") for each in request.operations)
    if isinstance(request, kv_pb2.TransactRequest):
        return any(not each.HasField("get") for each in (*request.then, *request.otherwise))
    return method.mutates


def handlers_of(node: Backends) -> dict[Method, Any]:
    return {method: method.handler(node) for method in METHODS.values()}
