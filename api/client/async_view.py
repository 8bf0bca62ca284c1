"""Namespaces and codecs. See docs/guide/namespaces-and-codecs.md."""

from collections.abc import AsyncIterator, Iterable
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Generic, TypeVar, Unpack, overload

from ..errors import InvalidRequest, format_key
from ..keys import prefix_end
from .arguments import check_int, check_keys, to_bytes
from .async_watch import AsyncWatch
from .operations import (
    DeleteOptions,
    Duration,
    FindOptions,
    IncrementOptions,
    Indexes,
    IndexValue,
    MutationOptions,
    NoDefault,
    RangeOptions,
    ReadOptions,
    ScanOptions,
    SetOptions,
    Text,
    WatchOptions,
)
from .results import Change, Match, Record
from .value_codecs import Codec, CodecName, Decoded, codec_of

if TYPE_CHECKING:
    from .asynchronous import AsyncClient

Other = TypeVar("Other")


class AsyncView(Generic[Decoded]):
    """The records under a `prefix`, with values that a `codec` converts. The methods are those of `AsyncClient`.

    Keys in arguments and results are without the prefix. Errors have the whole key, which `resolve` needs.
    """

    def __init__(self, *, client: "AsyncClient", prefix: bytes, codec: Codec[Decoded]) -> None:
        self.client = client
        self.prefix = prefix
        self.codec = codec

    def __repr__(self) -> str:
        return f"<AsyncView of {format_key(self.prefix)} in {self.client!r}>"

    def namespace(self, prefix: Text) -> "AsyncView[Decoded]":
        """The view of a longer prefix."""
        return AsyncView(client=self.client, prefix=self.prefix + to_bytes("prefix", prefix), codec=self.codec)

    @overload
    def with_codec(self, codec: Codec[Other]) -> "AsyncView[Other]": ...

    @overload
    def with_codec(self, codec: CodecName) -> "AsyncView[Any]": ...

    def with_codec(self, codec: Codec[Any] | CodecName) -> "AsyncView[Any]":
        """The same records with another codec."""
        return AsyncView(client=self.client, prefix=self.prefix, codec=codec_of(codec))

    def key(self, key: Text) -> bytes:
        """The whole key, for transactions and other methods that only the client has."""
        return self.prefix + to_bytes("key", key)

    @overload
    async def get(self, key: Text, **options: Unpack[ReadOptions]) -> Record[Decoded]: ...

    @overload
    async def get(self, key: Text, *, default: Other, **options: Unpack[ReadOptions]) -> Record[Decoded] | Other: ...

    async def get(self, key: Text, *, default: Any = NoDefault.NO_DEFAULT, **options: Unpack[ReadOptions]) -> Any:
        found = await self.client.get(self.key(key), default=default, **options)
        return default if found is default else self._record(found)

    async def exists(self, key: Text, **options: Unpack[ReadOptions]) -> bool:
        return await self.client.exists(self.key(key), **options)

    async def get_many(self, keys: Iterable[Text], **options: Unpack[ReadOptions]) -> list[Record[Decoded] | None]:
        records = await self.client.get_many(map(self.key, check_keys(keys)), **options)
        return [None if each is None else self._record(each) for each in records]

    async def set(
        self, key: Text, value: Decoded, indexes: Indexes | None = None, **options: Unpack[SetOptions]
    ) -> int:
        return await self.client.set(self.key(key), self.codec.encode(value), indexes, **options)

    async def delete(self, key: Text, **options: Unpack[DeleteOptions]) -> int:
        return await self.client.delete(self.key(key), **options)

    async def increment(self, key: Text, by: int = 1, **options: Unpack[IncrementOptions]) -> int:
        return await self.client.increment(self.key(key), by, **options)

    async def touch(self, key: Text, ttl: Duration | None, **options: Unpack[MutationOptions]) -> int:
        return await self.client.touch(self.key(key), ttl, **options)

    async def scan(self, **options: Unpack[ScanOptions]) -> AsyncIterator[Record[Decoded]]:
        refuse_partial(options.get("allow_partial"))
        self._select(options)
        async for record in self.client.scan(keys_only=False, **options):
            yield self._record(record)

    async def keys(self, **options: Unpack[ScanOptions]) -> AsyncIterator[bytes]:
        """A scan that returns only the keys."""
        refuse_partial(options.get("allow_partial"))
        self._select(options)
        async for key in self.client.scan(keys_only=True, **options):
            yield key.removeprefix(self.prefix)

    async def count(self, **options: Unpack[RangeOptions]) -> int:
        self._select(options)
        return await self.client.count(**options)

    async def delete_range(self, *, dry_run: bool = False, **options: Unpack[RangeOptions]) -> int:
        if any(options.get(each) is not None for each in ("prefix", "start", "end")):  # else the client refuses it
            self._select(options)
        return await self.client.delete_range(dry_run=dry_run, **options)

    async def find(
        self, name: str, value: IndexValue | None = None, **options: Unpack[FindOptions]
    ) -> AsyncIterator[Match[Record[Decoded]]]:
        """All namespaces share the indexes. The matches of others are fetched, too, and are left out here."""
        refuse_partial(options.get("allow_partial"))
        limit, found = options.get("limit"), 0
        if limit is not None and check_int("limit", limit) > 0:
            options["limit"] = None
        async for match in self.client.find(name, value, with_records=True, **options):
            if match.key.startswith(self.prefix):
                record = self._record(match.record)
                yield Match(record.key, match.index_value, record, match.stale, match.behind_ms)
                found += 1
                if found == limit:
                    return

    async def watch(
        self, key: Text | None = None, *, prefix: Text | None = None, **options: Unpack[WatchOptions]
    ) -> AsyncWatch[Decoded]:
        if prefix is not None or (key is None and options.get("index") is None):
            prefix = self.key(b"" if prefix is None else prefix)
        watch = await self.client.watch(None if key is None else self.key(key), prefix=prefix, **options)
        return watch.converted(self._change)

    def _select(self, options: RangeOptions) -> None:
        """Turn a selection within the namespace into one of whole keys."""
        prefix, start, end = options.get("prefix"), options.get("start"), options.get("end")
        if prefix is not None or (start is None and end is None):
            options["prefix"] = self.key(b"" if prefix is None else prefix)
        else:
            options["start"] = self.key(b"" if start is None else start)
            options["end"] = prefix_end(self.prefix) or None if end is None else self.key(end)

    def _record(self, record: Record[Any]) -> Record[Decoded]:
        try:
            value = self.codec.decode(record.value)
        except ValueError as error:
            error.add_note(f"in the value of {format_key(record.key)}")
            raise
        return replace(record, key=record.key.removeprefix(self.prefix), value=value)

    def _change(self, change: Change[Any]) -> Change[Decoded] | None:
        if not change.key.startswith(self.prefix):
            return None
        record, previous = (None if each is None else self._record(each) for each in (change.record, change.previous))
        return replace(change, key=change.key.removeprefix(self.prefix), record=record, previous=previous)


def refuse_partial(allow_partial: bool | None) -> None:
    """The iterators of a view have no `missing_partitions`, and a partial result must be marked (P5)."""
    if allow_partial:
        raise InvalidRequest("QUERY_INVALID", "allow_partial is only for the methods of the client itself")
