"""Keeps a field such as "-priority" from being misread: before feature level 5, its sign was part of its name."""

from ....ring.feature_levels import DESCENDING_LEVEL
from ..._internal.arguments import Duration
from ..._internal.indexes.index_definitions import POSITION_RULES, needs_sign, without_sign
from ..._internal.indexes.selections import requested_definition
from ...errors import Reason, error_for
from ...proto.ringhold.v1.cluster_pb2 import TopologyRequest
from ...proto.ringhold.v1.indexes_pb2 import CreateIndexRequest, ListDefinitionsRequest, RebuildIndexRequest
from .._core.declared_indexes import definition_of, listing_of
from .._core.earlier_nodes import HOW_TO_UPGRADE
from .sender import AsyncSender


async def fit_signs_to_cluster(
    sender: AsyncSender, request: CreateIndexRequest | RebuildIndexRequest, timeout: Duration | None
) -> None:
    """Rewrites a request for nodes that may not know signs. Raises Unsupported if it needs a descending field."""
    sent = requested_definition(request) if isinstance(request, CreateIndexRequest) else request
    if not any(map(needs_sign, sent.fields)):
        return
    level = (await sender.bulk_read(TopologyRequest(), timeout)).feature_level
    if level >= DESCENDING_LEVEL:
        return
    request.rules_max = POSITION_RULES
    listing = listing_of(await sender.bulk_read(ListDefinitionsRequest(name=sent.name, reads_filters=True), timeout))
    existing = listing.indexes.get(sent.name)
    if existing is not None and definition_of(existing).has_signed_name_among(sent.fields):
        return
    if descending := [each for each in sent.fields if each.startswith("-")]:
        message = (
            f"the descending field {descending[0]!r} needs feature level {DESCENDING_LEVEL}: {HOW_TO_UPGRADE}. "
            f"If the minus is part of the field's name, write {'+' + descending[0]!r}"
        )
        details = {"needed_level": str(DESCENDING_LEVEL), "feature_level": str(level)}
        raise error_for(Reason.FEATURE_NOT_ENABLED, message, details)
    sent.fields[:] = list(map(without_sign, sent.fields))
