"""Following the advice for a datetime without a zone ends in a stored record, in every interface."""

import json
import re
from dataclasses import dataclass
from datetime import datetime
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from support.command_line import runner_for
from support.nodes import wait_until

from ringhold import ChangeRefused, Client, Conflict, Index, InvalidRequest, RingholdError, Set

pytestmark = pytest.mark.long

NAIVE = datetime.fromisoformat("2026-01-31T12:00:00")
RECORD = json.dumps({"created": NAIVE.isoformat()})
FOR_MODELS = re.escape('Index(..., zone="UTC")')


@pytest.fixture
def client(shared_one):
    with Client(shared_one.grpc, timeout=60) as opened:
        yield opened


def orders_of(client, name, field="created", **options):
    @dataclass
    class Order:
        __indexes__ = (Index(name, field, **options),)
        created: datetime

    return client.collection(Order, prefix=f"{name}/")


def advised_field(message):
    assert "Index(" not in message
    return re.search(r"as in (created:[\w:=]+)", message)[1]


def test_a_model_is_told_to_give_its_index_a_zone(client):
    orders = orders_of(client, "model")
    orders.ensure_indexes()
    order = orders.model(NAIVE)
    for call in (
        lambda: orders.set(1, order),
        lambda: orders.batch([Set(1, order)]),
        lambda: orders.patch(1, {"created": NAIVE}, upsert=True),
        lambda: orders.transaction(lambda txn: txn.set(1, order)),
        lambda: list(orders.find("model", NAIVE.isoformat())),
        lambda: list(orders.query({"created": NAIVE.isoformat()})),
        lambda: orders_of(client, "model", "created:datetime:zone=UTC"),
    ):
        with pytest.raises((RingholdError, ValueError), match=FOR_MODELS):
            call()
    orders = orders_of(client, "model", zone="UTC")
    orders.ensure_indexes()
    with pytest.raises(RingholdError, match="rebuild_indexes"):
        orders.set(1, orders.model(NAIVE))
    orders.rebuild_indexes()
    orders.set(1, orders.model(NAIVE))
    assert [each.key for each in orders.find("model", NAIVE)] == [b"1"]
    for other in ({}, {"zone": "+01:00"}):  # these would read the stored times in another way than the index
        with pytest.raises(ChangeRefused):
            orders_of(client, "model", **other).ensure_indexes()


def test_the_advice_also_repairs_a_failed_build(client):
    client.set("build/1", RECORD)
    with pytest.raises(Conflict, match=FOR_MODELS):
        orders_of(client, "build").ensure_indexes()
    orders = orders_of(client, "build", zone="UTC")
    orders.rebuild_indexes()
    assert [each.state for each in orders.ensure_indexes()] == ["READY"]


def test_a_client_without_models_gets_a_field_definition(client):
    client.create_index("plain", prefix="plain/", fields=["created:datetime"])
    with pytest.raises(InvalidRequest) as refused:
        client.set("plain/1", RECORD)
    client.rebuild_index("plain", fields=[advised_field(str(refused.value))])
    assert client.set("plain/1", RECORD)


def test_the_command_line_gets_a_field_definition(client, shared_one, monkeypatch, capsysbinary):
    client.create_index("cli", prefix="cli/", fields=["created:datetime"])
    ringhold = runner_for([shared_one.grpc], monkeypatch, capsysbinary)
    field = advised_field(ringhold("set", "cli/1", RECORD).err)
    assert "rebuild it" in ringhold("index", "create", "cli", "--prefix", "cli/", "--field", field).err
    assert ringhold("index", "rebuild", "cli", "--field", field, "--wait").code == 0
    assert ringhold("set", "cli/1", RECORD).code == 0


def test_rest_gets_a_field_definition(client, shared_one):
    def send(method, path, body):
        headers = {"Content-Type": "application/json"}
        request = Request(f"http://{shared_one.http}/v1/{path}", body.encode(), headers, method=method)
        try:
            with urlopen(request, timeout=60) as response:
                return response.read().decode()
        except HTTPError as error:
            with error:
                return error.read().decode()

    client.create_index("rest", prefix="rest/", fields=["created:datetime"])
    field = advised_field(send("PUT", "kv/rest/1", RECORD))
    assert field in send("POST", "rebuilds/rest", json.dumps({"fields": [field]}))
    wait_until(lambda: "zone" not in send("PUT", "kv/rest/1", RECORD), "the rebuilt index takes the record")
    assert client.exists("rest/1")
