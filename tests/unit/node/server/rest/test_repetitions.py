"""A request that gives a selection twice is refused, because one of the two would be dropped."""

from support.rest import rest_node


async def test_a_repeated_selection_changes_nothing():
    """The same name in different objects is no repetition."""
    async with rest_node() as node:
        await node.ask("PUT /v1/kv/a%2F1", b'{"n": 1}')
        rest = b'"prefix": "a/", "allow_scan": true, "add": {"n": 1}, "dry_run": true}'
        twice = await node.ask("POST /v1/patch-matches", b'{"filter": {"n": 2}, "filter": {"n": 1}, ' + rest)
        assert (twice.status, b"'filter' twice" in twice.body) == (400, True)
        assert (await node.ask("POST /v1/patch-matches", b'{"filter": {"n": 1}, ' + rest)).json["count"] == 1
        assert (await node.ask("GET /v1/scan?prefix=b&prefix=a")).status == 400
