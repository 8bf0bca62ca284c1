"""Collections rewrite a node's messages about missing indexes by their phrases, also in released clients.

So a node must keep these phrases, even if today's client could follow a change.
"""

import pytest
from model.cluster import client_of
from support.virtual_time import virtual_time

from ringhold import InvalidRequest
from ringhold.api.client._collections.queries.selections import MissingIndexMessage
from ringhold.node.requests.query.execution.sort_warnings import SCANS_FOR_GAPS

pytestmark = pytest.mark.long


async def refusal_of(query):
    with pytest.raises(InvalidRequest) as refused:
        await query.first()
    return refused.value.message


def parsed(message, *, filter_has_or=False):
    return MissingIndexMessage.parse(message, filter_has_or=filter_has_or)


@virtual_time
async def test_the_refusals_of_a_node_have_the_phrases_that_clients_parse():
    async with client_of() as client:
        await client.create_index("by_a", prefix="r/", fields=["a"])
        await client.create_index("old", prefix="r/", fields=["c"], rules=1)
        await client.set("r/1", '{"a": 1, "b": 1, "c": 1, "d": 1}')

        message = await refusal_of(client.query({"b": 1}, prefix="r/"))
        assert message.startswith("no index serves the filter")
        reason, command = message.split(". To create an index: ")
        assert command.startswith("ringhold index create")
        assert parsed(message) == MissingIndexMessage(reason, True, True, None)

        message = await refusal_of(client.query({"$or": [{"a": 1}, {"b": 1}]}, prefix="r/"))
        branch = ". Each branch of $or needs an index, and the one on b has none"
        assert branch in parsed(message, filter_has_or=True).reason
        assert parsed(message).reason == reason

        message = await refusal_of(client.query({"c": 1}, prefix="r/"))
        assert "run `ringhold index rebuild`" in message
        assert "call rebuild_indexes()" in parsed(message).reason
        assert "`ringhold" not in parsed(message).reason

        message = await refusal_of(client.query({"b": {"$ne": 1}}, prefix="r/", order_by="d"))
        before, _ = message.split(". An index has no entry for a record whose d ")
        assert parsed(message).before_missing_values == before
        assert not parsed(message).is_about_filter


def test_the_warning_about_a_scan_for_gaps_is_not_taken_for_a_missing_index():
    assert SCANS_FOR_GAPS.startswith("this query scans all records under its prefix once the index runs out")
    assert parsed(SCANS_FOR_GAPS) is None
