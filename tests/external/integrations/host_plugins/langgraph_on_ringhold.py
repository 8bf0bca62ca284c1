"""Puts Ringhold's classes in the place of the stores and checkpointers that LangGraph's test modules have imported."""

from contextlib import nullcontext
from uuid import uuid4

import pytest

from ringhold import Client
from ringhold.integrations.langgraph import RingholdSaver, RingholdStore


class Done:
    """The result of a `setup`, which some tests await."""

    def __await__(self):
        return iter(())


class LikeSqlite:
    """What the tests use to get and to maintain an instance."""

    @classmethod
    def from_conn_string(cls, _file, **options):
        return nullcontext(cls(**options))

    def setup(self):
        return Done()

    sweep_ttl = start_ttl_sweeper = stop_ttl_sweeper = setup  # records expire by themselves


@pytest.fixture(scope="session")
def shared_client():
    with Client() as client:
        yield client


@pytest.fixture(autouse=True)
def ringhold_classes(request, monkeypatch, shared_client):
    class Store(LikeSqlite, RingholdStore):
        def __init__(self, *, index=None, ttl=None):
            if index and "text_fields" in index:  # SQLite's name
                index = {**index, "fields": index["text_fields"]}
            super().__init__(shared_client, prefix=f"{uuid4()}/", index=index, ttl=ttl)

    class Saver(LikeSqlite, RingholdSaver):
        def __init__(self):
            super().__init__(shared_client, prefix=f"{uuid4()}/")

    stores = dict.fromkeys(["InMemoryStore", "SqliteStore", "AsyncSqliteStore"], Store)
    for name, kind in (stores | dict.fromkeys(["SqliteSaver", "AsyncSqliteSaver"], Saver)).items():
        monkeypatch.setattr(request.module, name, kind, raising=False)
