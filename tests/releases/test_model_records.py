"""Records that a model of 0.11.0 has stored with a loss can be read, updated, migrated and deleted (P18)."""

import inspect
import json
from datetime import datetime
from itertools import count
from typing import Annotated, Any

import pytest
from pydantic import AfterValidator, BaseModel, Field, PlainSerializer, SecretStr
from support.releases import RELEASE_0_11

from ringhold import Client, Codec, ModelMismatch

pytestmark = pytest.mark.long

TICKS = count()


class Account(BaseModel):
    visits: int = 0
    key: SecretStr | None = None
    password: str = Field("", exclude=True)
    session: int = Field(default_factory=lambda: next(TICKS), exclude=True)
    seen: Annotated[int, AfterValidator(lambda _: next(TICKS))] = 0
    day: Annotated[datetime, PlainSerializer(lambda at: at.strftime("%Y-%m-%dT00:00:00Z"))]
    notes: dict[str, Any]


WRITING = f"""
import sys
from datetime import UTC, datetime
from itertools import count
from typing import Annotated, Any
from pydantic import AfterValidator, BaseModel, Field, PlainSerializer, SecretStr
from ringhold import Client, Codec

TICKS = count()
{inspect.getsource(Account)}
now = datetime(2026, 1, 31, 12, tzinfo=UTC)
account = Account(password="secret", day=now, notes=dict(at=now))
with Client.local(sys.argv[1]) as client:
    client.collection(Account, prefix="a/").set("1", account)
    client.with_codec(Codec.json(Account)).set("a/2", account.model_copy(update=dict(key=SecretStr("k"))))
"""


def visit(account):
    account.visits += 1
    return account


def test_records_that_were_stored_with_a_loss_need_no_option(tmp_path):
    written = RELEASE_0_11.python("-c", WRITING, str(tmp_path / "data"))
    assert written.returncode == 0, written.stderr
    with Client.local(tmp_path / "data") as client:
        accounts = client.collection(Account, prefix="a/")
        view = client.namespace("a/").with_codec(Codec.json(Account))
        for key in "12":
            with pytest.raises(ModelMismatch):
                accounts.set("new", accounts.get(key).value)
            accounts.update(key, visit)
            view.update(key, visit)
            accounts.patch(key, add={"visits": 1})
            accounts.transaction(lambda txn, key=key: txn.set(key, visit(txn.get(key).value)))
        assert accounts.migrate(lambda fields: fields | {"migrated": True}).rewritten == 2
        stored = [json.loads(each.value) for each in client.scan(prefix="a/")]
        assert [(each["visits"], each["day"]) for each in stored] == [(4, "2026-01-31T00:00:00Z")] * 2
        assert accounts.delete_range(prefix="") == 2
