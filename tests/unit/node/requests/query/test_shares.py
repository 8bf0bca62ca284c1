"""A client that asks the leaders itself gets the pages of a gateway, and asks one if anything is unusual (P4, P5)."""

import asyncio
import random
from dataclasses import replace

import pytest
from support.client_core import set_request
from support.small_cluster import PARTITIONS, small_cluster
from support.virtual_time import pass_time, virtual_time

from ringhold.api.client._core import calls, page_calls
from ringhold.api.client._core.client_core import ClientCore
from ringhold.api.client._core.config import ClientConfig
from ringhold.api.client._core.pages import Pages
from ringhold.api.client._core.wire import scan_request
from ringhold.api.client.operations import index_request
from ringhold.api.errors import InvalidRequest, RingholdError, error_for
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import cluster_pb2, kv_pb2
from ringhold.gossip.cluster_secrets import ClusterSecrets
from ringhold.node.server.access.token_cipher import with_encrypted_tokens
from ringhold.ring.access import Permissions, Right
from ringhold.ring.topology import FEATURE_LEVEL

KEYS = [b"key:%03d" % number for number in range(90)]
READER = Permissions("reader", {Right.READ: (b"",)})

QUERIES = {
    "records": lambda **flags: Pages(query=index_request("n", None, None, None, None), with_records=True, **flags),
    "where": lambda **flags: Pages(query=index_request("n", None, None, 1, None, {"odd": 1}), **flags),
    "scan": lambda **flags: Pages(query=scan_request("key:0", None, None), **flags),
    "keys": lambda **flags: Pages(query=scan_request(None, "key:01", None), keys_only=True, **flags),
}


class CoreClient:
    """The client's core on the gateways of a small cluster. `shares` has that field of each request."""

    def __init__(self, cluster, user=None, **config):
        self.cluster, self.user, self.shares = cluster, user, []
        self.leaders = [targets[0] for targets in cluster.topology.targets]
        self.alter = lambda address, request, response: response
        self.core = ClientCore(endpoints=["a:1"], timeout=10.0, config=ClientConfig(**config), rng=random.Random(1))

    async def _answer(self, address, request):
        if isinstance(request, cluster_pb2.TopologyRequest):
            nodes = [{"id": name, "grpc_address": f"{name}:1"} for name in "abc"]
            partitions = [{"leader": "abc".index(leader), "leader_age_ms": 0} for leader in self.leaders]
            epoch = self.cluster.topology.epoch
            return cluster_pb2.TopologyResponse(
                cluster_id="c", feature_level=FEATURE_LEVEL, epoch=epoch, nodes=nodes, partitions=partitions
            )
        self.shares.append(request.shares)
        gateway = self.cluster.nodes[address[0]].gateway
        query = with_encrypted_tokens(gateway.get_by_index, ClusterSecrets((b"secret",)))
        handler = gateway.scan if isinstance(request, kv_pb2.ScanRequest) else query
        return self.alter(address, request, await handler(request, self.cluster.deadline, self.user))

    async def _send(self, send):
        try:
            return calls.ResponseReceived(await self._answer(send.address, send.request))
        except RingholdError as error:
            return calls.AttemptFailed(error)

    async def run(self, call):
        now = self.cluster.clock.now
        effect = call.start(now())
        while not isinstance(effect, calls.Finish | calls.Fail):
            if isinstance(effect, calls.SendAll):
                event = calls.AllEnded(await asyncio.gather(*map(self._send, effect.sends)))
            elif isinstance(effect, calls.Sleep):
                await pass_time(effect.seconds)
                event = calls.SleepEnded()
            else:
                event = await self._send(effect)
            effect = call.handle(event, now())
        return effect.result if isinstance(effect, calls.Finish) else effect.error

    async def page(self, pages):
        self.shares.clear()
        return await self.run(self.core.page(pages, None))

    async def first_page(self):
        return await self.page(QUERIES["records"](page_size=20))


async def filled_client(cluster, user=None, **config):
    """A client that has had its first page, which a gateway always answers."""
    entries = [{"n": at % 7, "odd": at % 2, "zero": b"\0\1\0"} for at in range(len(KEYS))]
    await cluster.store(*map(set_request, KEYS, KEYS, entries))
    client = CoreClient(cluster, user, **config)
    client.expected = await client.first_page()
    assert (client.shares, len(client.expected)) == ([0], 20)
    return client


@pytest.mark.long
@pytest.mark.parametrize("user", [None, READER])
@pytest.mark.parametrize("descending", [False, True])
@virtual_time
async def test_both_ways_give_the_same_pages_and_take_each_other_s_tokens(descending, user):
    """Also the same as a caller gets that knows nothing of either. With shares, no node asks another one."""
    async with small_cluster(limits=Limits(page_bytes_max=3_000)) as cluster:
        direct, indirect = await filled_client(cluster, user), CoreClient(cluster, user, ask_leaders=False)
        for make in QUERIES.values():
            pages, plain = make(page_size=25, descending=descending), make(page_size=25, descending=descending)
            found, expected, number = [], [], 0
            while (request := plain.next_request()) is not None:
                expected += plain.accept(await indirect._answer("a:1", request))
            while pages.next_request() is not None:
                number += 1
                cluster.requests.clear()
                found += await (direct if number % 2 else indirect).page(pages)
                assert (direct.shares, cluster.requests) == ([3] * 3, []) if number % 2 else indirect.shares == [0]
            assert found == expected
            assert number > 1


@pytest.mark.long
@pytest.mark.parametrize("counted_max", [1, 7, 40, 1_000])
@virtual_time
async def test_a_gateway_continues_a_count_that_the_leaders_have_begun(counted_max):
    """Wherever their shares end."""
    async with small_cluster(limits=Limits(page_counted_max=counted_max)) as cluster:
        client = await filled_client(cluster)
        for request in (index_request("n", None, None, None, None), scan_request(None, None, None)):
            request.count_only, total = True, 0
            client.shares.clear()
            while True:
                page = await client.run(client.core.count(request, None))
                total, request.page_token = total + page.count, page.next_page_token
                if not request.page_token:
                    break
            assert (total, client.shares[:3], any(client.shares[3:])) == (len(KEYS), [3] * 3, False)


def refuse(_response):
    raise error_for("NO_QUORUM", "alone")


FAULTS = {
    "a partition is missing": lambda response: response.share.partitions.pop(),
    "a partition is there twice": lambda response: response.share.partitions.append(PARTITIONS - 1),
    "another definition": lambda response: setattr(response.share, "query_checksum", b"12345678"),
    "another format": lambda response: setattr(response.stored, "format", 2),
    "out of order": lambda response: response.stored.pairs.reverse(),
    "a whole page": lambda response: response.ClearField("share"),
    "failed": refuse,
}


@pytest.mark.parametrize("fault", FAULTS)
@virtual_time
async def test_a_gateway_answers_if_a_share_is_unusual(fault):
    """Nothing of the shares is used."""
    async with small_cluster() as cluster:
        client = await filled_client(cluster)

        def alter(address, request, response):
            if request.shares and address == "b:1":
                FAULTS[fault](response)
            return response

        client.alter = alter
        assert (await client.first_page(), client.shares) == (client.expected, [3, 3, 3, 0])
        if fault == "failed":
            assert (await client.first_page(), client.shares) == (client.expected, [0])


@virtual_time
async def test_only_the_leader_that_has_refused_its_share_is_asked_again():
    """Neither this page nor the next goes to a gateway, where it would cost more (P13)."""
    async with small_cluster() as cluster:
        client = await filled_client(cluster)
        asked = []

        def alter(address, _request, response):
            asked.append(address)
            if address == "b:1" and asked.count(address) < 3:
                raise error_for("OVERLOADED", "busy")
            return response

        client.alter = alter
        assert (await client.first_page(), client.shares, asked[3:]) == (client.expected, [3] * 5, ["b:1"] * 2)
        assert (await client.first_page(), client.shares) == (client.expected, [3, 3, 3])


@virtual_time
async def test_another_gateway_answers_if_a_leader_keeps_refusing_the_client():
    """That leader still serves its peers."""
    async with small_cluster() as cluster:
        client = await filled_client(cluster)

        def alter(address, _request, response):
            if address == "b:1":
                raise error_for("OVERLOADED", "busy")
            return response

        client.alter = alter
        assert (await client.first_page(), client.shares) == (client.expected, [3] * 5 + [0])


@virtual_time
async def test_a_client_finds_a_leader_that_it_did_not_know():
    """It requests the topology, while a gateway answers."""
    async with small_cluster() as cluster:
        await filled_client(cluster)
        client = CoreClient(cluster, refresh_interval_s_min=0)
        actual, client.leaders = client.leaders, [leader.replace("c", "a") for leader in client.leaders]
        expected, client.leaders = await client.first_page(), actual
        assert (await client.first_page(), client.shares) == (expected, [2, 2, 0])
        assert (await client.first_page(), client.shares) == (expected, [3, 3, 3])


@pytest.mark.parametrize("user", [Permissions("u", {Right.READ: (b"key:0",)}), replace(READER, requests_per_s_max=9)])
@virtual_time
async def test_a_user_with_restrictions_gets_no_shares(user):
    """A client that has had them before the restriction goes on without an error."""
    async with small_cluster() as cluster:
        client = await filled_client(cluster)
        client.user = user
        assert (await client.first_page(), client.shares) == (client.expected, [3, 3, 3, 0])
        assert (await client.first_page(), client.shares) == (client.expected, [0])


@virtual_time
async def test_only_a_user_who_may_read_everything_can_pass_a_plain_token():
    """Others could choose where their pages begin among hidden keys."""
    async with small_cluster() as cluster:
        client = await filled_client(cluster, READER)
        await client.page(pages := QUERIES["records"](page_size=20))
        client.user = Permissions("u", {Right.READ: (b"key:0",)})
        assert (await client.page(pages)).reason == "BAD_PAGE_TOKEN"


@pytest.mark.parametrize(
    "options", [{"stored_format": 0}, {"allow_partial": True}, {"consistency": kv_pb2.CONSISTENCY_STALE}]
)
@virtual_time
async def test_a_share_that_does_not_exist_is_refused(options):
    """A whole page in its place would be a silent surprise."""
    async with small_cluster() as cluster:
        client = await filled_client(cluster)
        with pytest.raises(InvalidRequest, match="no shares"):
            await client._answer("a:1", kv_pb2.ScanRequest(**{"range": {}, "shares": 3, "stored_format": 1, **options}))


@virtual_time
async def test_no_shares_are_asked_for_from_too_many_leaders(monkeypatch):
    async with small_cluster() as cluster:
        client = await filled_client(cluster)
        monkeypatch.setattr(page_calls, "LEADERS_MAX", 2)
        assert (await client.first_page(), client.shares) == (client.expected, [0])


@pytest.mark.long
@virtual_time
async def test_a_hash_tag_goes_straight_to_its_leader():
    """Of a query, a scan and a count. That node asks no other."""
    async with small_cluster() as cluster:
        client = await filled_client(cluster)
        keys = [b"{%d}key" % number for number in range(8)]
        await cluster.store(*(set_request(key, "", {"i": 1}) for key in keys))
        cluster.requests.clear()
        for number, key in enumerate(keys):
            query = Pages(query=index_request("i", 1, None, None, None, None, str(number)), page_size=200)
            scan = Pages(query=scan_request(key[:3], None, None), page_size=200)
            assert [each.key for pages in (query, scan) for each in await client.page(pages)] == [key, key]
            count = kv_pb2.ScanRequest(prefix=key[:3], count_only=True)
            assert ((await client.run(client.core.count(count, None))).count, client.shares) == (1, [0, 0])
        assert not cluster.requests
