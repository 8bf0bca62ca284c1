"""LangGraph's store for what outlasts a thread: JSON items in nested namespaces, optionally with embeddings."""

import asyncio
import heapq
import math
import operator
import struct
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from itertools import islice, takewhile
from typing import Any

import msgspec
from langgraph.store.base import (
    BaseStore,
    GetOp,
    IndexConfig,
    InvalidNamespaceError,
    Item,
    ListNamespacesOp,
    MatchCondition,
    Op,
    PutOp,
    Result,
    SearchItem,
    SearchOp,
    TTLConfig,
    ensure_embeddings,
    get_text_at_path,
    validate_op_namespace,
)

from ...api.client import Client, ConditionNotMet, Delete, KeyNotFound, Record, Set, Touch
from ..batches import in_batches, raise_first_error
from ..key_parts import after_all, check_prefix
from ..lifetimes import ttl_of
from .filters import compile_filter
from .plain_values import plain_value

Vectors = Mapping[str, Sequence[float]]
"""The embeddings of a batch, by their texts."""

PAGE_RECORDS = 200


class StoredItem(msgspec.Struct, omit_defaults=True):
    """The JSON value of an item's record. Each vector has the length 1, as little-endian floats of 32 bits."""

    value: dict[str, Any]
    created_at: datetime
    updated_at: datetime
    ttl_s: float | None = None
    vectors: list[bytes] = []


class RingholdStore(BaseStore):
    """Keeps items under `prefix`. It serves blocking and asynchronous graphs, and never closes `client`.

    With `index`, a search with a query compares it with the embeddings of all items under its namespace. `ttl` has the
    defaults for expiry, in minutes. An item has the key `prefix`, each label with a dot, another dot, and its key.
    """

    supports_ttl = True

    def __init__(
        self,
        client: Client,
        /,
        *,
        prefix: str = "langgraph/store/",
        index: IndexConfig | None = None,
        ttl: TTLConfig | None = None,
    ) -> None:
        if not isinstance(client, Client):
            raise TypeError(f"client must be a Client, also for asyncio, not {type(client).__name__}")
        self._client = client
        self._prefix = check_prefix(prefix)
        self.index_config = index
        self.embeddings = ensure_embeddings(index.get("embed")) if index else None
        self.ttl_config = ttl

    def batch(self, ops: Iterable[Op]) -> list[Result]:
        """Answers all reads and then applies the writes, as LangGraph's own stores do. A batch is not atomic."""
        ops = checked(ops)
        if self.embeddings is None:
            return self._execute(ops, {}, {})
        texts, queries = self._texts_and_queries(ops)
        vectors = dict(zip(texts, self.embeddings.embed_documents(texts), strict=True)) if texts else {}
        return self._execute(ops, vectors, {query: self.embeddings.embed_query(query) for query in queries})

    async def abatch(self, ops: Iterable[Op]) -> list[Result]:
        """Like `batch`. It awaits the embeddings, and runs the rest in the loop's default executor."""
        ops = checked(ops)
        if self.embeddings is None:
            return await asyncio.to_thread(self._execute, ops, {}, {})
        texts, queries = self._texts_and_queries(ops)
        vectors = dict(zip(texts, await self.embeddings.aembed_documents(texts), strict=True)) if texts else {}
        query_vectors = {query: await self.embeddings.aembed_query(query) for query in queries}
        return await asyncio.to_thread(self._execute, ops, vectors, query_vectors)

    def _texts_and_queries(self, ops: Sequence[Op]) -> tuple[list[str], set[str]]:
        texts = dict.fromkeys(text for op in ops if isinstance(op, PutOp) for text in self._texts_of(op))
        return list(texts), {op.query for op in ops if isinstance(op, SearchOp) and op.query}

    def _texts_of(self, op: PutOp) -> list[str]:
        if not self.index_config or op.value is None or op.index is False:
            return []
        paths = (self.index_config.get("fields") or ["$"]) if op.index is None else op.index
        return list(dict.fromkeys(text for path in paths for text in get_text_at_path(op.value, path)))

    def _execute(self, ops: Sequence[Op], vectors: Vectors, query_vectors: Vectors) -> list[Result]:
        # A put reads its item, too, for the time of its creation.
        needed = [op for op in ops if isinstance(op, GetOp) or (isinstance(op, PutOp) and op.value is not None)]
        keys = list({self._key(op.namespace, op.key) for op in needed})
        present = dict(zip(keys, self._client.get_many(keys), strict=True))
        results: list[Result] = []
        to_refresh: list[Record] = []
        writes: dict[bytes, Set | Delete] = {}
        for op in ops:
            match op:
                case GetOp():
                    record = present[self._key(op.namespace, op.key)]
                    results.append(None if record is None else Item(**self._fields_of(record)))
                    to_refresh += [record] if record is not None and op.refresh_ttl else []
                case SearchOp():
                    found = self._search(op, query_vectors.get(op.query) if op.query else None)
                    results.append([SearchItem(**self._fields_of(each), score=score) for each, score in found])
                    to_refresh += [each for each, _ in found] if op.refresh_ttl else []
                case ListNamespacesOp():
                    results.append(list(islice(self._namespaces(op), op.offset, op.offset + op.limit)))
                case PutOp():
                    key = self._key(op.namespace, op.key)
                    writes[key] = self._write_of(op, present.get(key), vectors)
                    results.append(None)
        for batch in in_batches(refreshes(to_refresh)):
            touched = self._client.batch(batch, raise_on_error=False)
            raise_first_error(touched, but=(ConditionNotMet, KeyNotFound))  # changed meanwhile
        for batch in in_batches(writes.values()):
            raise_first_error(self._client.batch(batch, raise_on_error=False))
        return results

    def _write_of(self, op: PutOp, present: Record | None, vectors: Vectors) -> Set | Delete:
        key, now = self._key(op.namespace, op.key), datetime.now(UTC)
        if op.value is None:
            return Delete(key)
        if not isinstance(op.value, Mapping):
            raise TypeError(f"the value of an item must be a mapping, not {type(op.value).__name__}")
        if op.ttl is not None and op.ttl <= 0:  # with the shortest TTL, reads could keep it alive
            return Delete(key)
        ttl = None if op.ttl is None else ttl_of(op.ttl * 60)
        units = [self._normalized(vectors[text]) for text in self._texts_of(op)]
        item = StoredItem(
            value=dict(op.value),
            created_at=now if present is None else item_of(present).created_at,
            updated_at=now,
            ttl_s=None if ttl is None else ttl.total_seconds(),
            vectors=[struct.pack(f"<{len(unit)}f", *unit) for unit in units],
        )
        return Set(key, msgspec.json.encode(item, enc_hook=plain_value), ttl=ttl)

    def _search(self, op: SearchOp, query: Sequence[float] | None) -> list[tuple[Record, float | None]]:
        test, end = compile_filter(op.filter or {}), op.offset + op.limit
        page_size = PAGE_RECORDS if op.filter or query is not None else min(PAGE_RECORDS, max(1, end))
        records = self._client.scan(prefix=self._prefix_of(op.namespace_prefix), page_size=page_size)
        matches = ((record, item) for record in records if test((item := item_of(record)).value))
        if query is None:
            return [(record, None) for record, _ in islice(matches, op.offset, end)]
        unit = self._normalized(query)
        scored = ((record, similarity(unit, item.vectors)) for record, item in matches)
        return heapq.nlargest(end, scored, key=lambda each: -math.inf if each[1] is None else each[1])[op.offset :]

    def _namespaces(self, op: ListNamespacesOp) -> Iterator[tuple[str, ...]]:
        """Yields the matching namespaces. After each page it skips the last one, so a large one costs one page."""
        conditions = op.match_conditions or ()
        prefixes = [tuple(takewhile("*".__ne__, each.path)) for each in conditions if each.match_type == "prefix"]
        start = self._prefix_of(max(prefixes, key=len, default=()))
        end, last = after_all(start), None
        while keys := list(self._client.scan(start=start, end=end, keys_only=True, limit=PAGE_RECORDS)):
            for key in keys:
                namespace = self._names_of(key)[0]
                is_match = all(meets(namespace, condition) for condition in conditions)
                if is_match and namespace[: op.max_depth] != last:
                    last = namespace[: op.max_depth]
                    yield last
            if len(keys) < PAGE_RECORDS:
                return
            covers_all_below = is_match and op.max_depth is not None and len(namespace) >= op.max_depth
            start = after_all(
                self._prefix_of(namespace[: op.max_depth]) if covers_all_below else self._key(namespace, "")
            )
            if start >= end:
                return

    def _normalized(self, vector: Sequence[float]) -> list[float]:
        if self.index_config and len(vector) != self.index_config.get("dims", len(vector)):
            raise ValueError(f"an embedding has {len(vector)} dimensions, but dims is {self.index_config['dims']}")
        length = math.hypot(*vector) or 1.0
        return [each / length for each in vector]

    def _prefix_of(self, namespace: Sequence[str]) -> bytes:
        return "".join([self._prefix, *(f"{label}." for label in namespace)]).encode()

    def _key(self, namespace: Sequence[str], key: str) -> bytes:
        """The key of an item. It is unambiguous, because LangGraph allows no empty labels and no dots in them."""
        return self._prefix_of(namespace) + f".{key}".encode()

    def _names_of(self, key: bytes) -> tuple[tuple[str, ...], str]:
        labels, _, name = key.decode().removeprefix(self._prefix).partition("..")
        return tuple(labels.split(".")), name

    def _fields_of(self, record: Record) -> dict[str, Any]:
        (namespace, key), item = self._names_of(record.key), item_of(record)
        times = {"created_at": item.created_at, "updated_at": item.updated_at}
        return {"namespace": namespace, "key": key, "value": item.value, **times}


def checked(ops: Iterable[Op]) -> list[Op]:
    """Rejects a whole batch before anything is embedded or written."""
    ops = list(ops)
    for op in ops:
        if not isinstance(op, Op):
            raise TypeError(f"an operation is a GetOp, SearchOp, PutOp or ListNamespacesOp, not {type(op).__name__}")
        validate_op_namespace(op)
        if isinstance(op, PutOp) and op.value is not None and not op.namespace:
            raise InvalidNamespaceError("Namespace cannot be empty.")
        if isinstance(op, SearchOp | ListNamespacesOp) and min(op.limit, op.offset) < 0:
            raise ValueError(f"limit and offset must not be negative, but are {op.limit} and {op.offset}")
    return ops


def item_of(record: Record) -> StoredItem:
    return msgspec.json.decode(record.value, type=StoredItem)


def refreshes(records: Iterable[Record]) -> Iterator[Touch]:
    """Starts the TTLs of items again, unless they were replaced since they were read."""
    for record in records:
        if record.ttl_s is not None and (ttl_s := item_of(record).ttl_s) is not None:
            yield Touch(record.key, ttl_of(ttl_s), if_version=record.version)


def similarity(unit: Sequence[float], vectors: Sequence[bytes]) -> float | None:
    """The highest cosine between a query and the embeddings of an item, None if it has none."""
    layout = struct.Struct(f"<{len(unit)}f")
    if any(len(vector) != layout.size for vector in vectors):
        raise ValueError(f"an item was embedded with other dimensions than {len(unit)}: put it again")
    return max((sum(map(operator.mul, unit, layout.unpack(vector))) for vector in vectors), default=None)


def meets(namespace: tuple[str, ...], condition: MatchCondition) -> bool:
    path = condition.path
    labels = namespace[: len(path)] if condition.match_type == "prefix" else namespace[len(namespace) - len(path) :]
    return len(namespace) >= len(path) and all(each in {"*", label} for each, label in zip(path, labels, strict=True))
