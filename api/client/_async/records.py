"""The methods that views and collections share. Whatever differs between them is in their key spaces."""

from collections.abc import Awaitable, Callable, Iterable, Mapping
from copy import deepcopy
from typing import TYPE_CHECKING, Any, Generic, TypeVar, Unpack, cast, overload

from ringhold.core.language.arguments import Duration, NoDefault, check_bool, check_keys, check_updated, wrong_type

from ...errors import RingholdError
from .._core.set_many import CollectionKey, SetMany
from .._core.value_codecs import Decoded, without_errors
from ..operations import (
    DeleteOptions,
    GetManyOptions,
    Indexes,
    MutationOptions,
    ReadOptions,
    SetOptions,
    check_operations,
)
from ..results import Key, Record
from .key_spaces import AsyncKeySpace, Options
from .sender import sender_of

if TYPE_CHECKING:
    from .transactions import AsyncTransactionScope

Other = TypeVar("Other")
GivenKey = TypeVar("GivenKey", default=Any)
"""The type of the keys in arguments: a str or bytes, and for a collection also an int or a UUID."""


class AsyncRecordStore(Generic[Decoded, Key, GivenKey]):
    def __init__(self, space: AsyncKeySpace[Decoded, Key]) -> None:
        self._space = space
        self.client = space.client
        self.prefix = space.prefix
        self.codec = space.codec

    def key(self, key: GivenKey) -> bytes:
        """Returns the full key, including the prefix, for use with the client's own methods."""
        return self._space.key(key)

    def decoded(self, record: Record[Any]) -> Record[Decoded, Key]:
        """Converts a record read through the client by removing the prefix and decoding the value."""
        return self._space.decoded(record)

    @overload
    async def get(self, key: GivenKey, **options: Unpack[ReadOptions]) -> Record[Decoded, Key]: ...

    @overload
    async def get(
        self, key: GivenKey, *, default: Other, **options: Unpack[ReadOptions]
    ) -> Record[Decoded, Key] | Other: ...

    async def get(self, key: GivenKey, *, default: Any = NoDefault.NO_DEFAULT, **options: Unpack[ReadOptions]) -> Any:
        """Returns the decoded record under `key`. If it is missing, returns `default` or raises KeyNotFound."""
        found = await self.client.get(self._space.key(key), default=default, **options)
        return default if found is default else self._space.decoded(found)

    async def exists(self, key: GivenKey, **options: Unpack[ReadOptions]) -> bool:
        """Returns whether `key` has a record, also one that can't be decoded."""
        return await self.client.exists(self._space.key(key), **options)

    async def get_many(
        self, keys: Iterable[GivenKey], **options: Unpack[GetManyOptions]
    ) -> list[Record[Decoded, Key] | None]:
        """Returns the decoded records for `keys` in the same order, with None for each key that does not exist."""
        records = await self.client.get_many(map(self._space.key, check_keys(keys)), **options)
        return [None if each is None else self._space.decoded(each) for each in records]

    async def set(
        self, key: GivenKey, value: Decoded, indexes: Indexes | None = None, **options: Unpack[SetOptions]
    ) -> int:
        """Stores the encoded `value` under `key`, and returns the new version. See `AsyncClient.set` for options.

        With `Codec.json` and `if_version`, it reads the record first, and keeps the fields that the type does not know.
        """
        space = self._space
        whole_key = space.key(key)
        if (if_version := options.get("if_version")) and space.keeps_unknown_fields:
            from .versioned_sets import encoded_for_version  # only models need it, and a command must start fast

            encoded = await encoded_for_version(space, whole_key, value, if_version, options.get("timeout"))
        else:
            encoded = space.encoded(whole_key, value)
        await space.before_write(whole_key)
        return await self.client.set(whole_key, encoded, indexes, **options)

    async def set_many(
        self,
        values: Mapping[CollectionKey, Decoded] | Iterable[tuple[GivenKey, Decoded]],
        *,
        ttl: Duration | None = None,
        timeout: Duration | None = None,
    ) -> list[int]:
        """Stores values like `AsyncClient.set_many`. Raises BatchFailed if any write fails.

        If a value can't be encoded, it sends nothing.
        """
        call = SetMany(values=values, ttl=ttl, whole_key=self._space.key, encode=self._space.encoded)
        await sender_of(self.client).sort_if_long(call, timeout)
        return call.versions(await self._space.batch(call.operations, None, timeout))

    async def _batch(
        self, operations: Iterable[Any], raise_on_error: bool, request_id: bytes | None, timeout: Duration | None
    ) -> list[Record[Decoded, Key] | int | RingholdError]:
        check_bool("raise_on_error", raise_on_error)
        space, whole = self._space, check_operations(operations)
        versioned = {}
        if space.keeps_unknown_fields:
            from .versioned_sets import whole_versioned_sets

            versioned = await whole_versioned_sets(space, whole, timeout)
        for position, operation in enumerate(whole):  # in place, so that a long batch is not in memory twice
            whole[position] = versioned.get(position) or space.whole_operation(operation)
        results = await space.batch(whole, request_id, timeout)
        return without_errors(whole, results) if raise_on_error else results

    async def _update(
        self, key: GivenKey, function: Callable[[Any], Decoded], default: Any, indexes: Any, options: Options
    ) -> Decoded:
        """Returns the result of the function's last call. A model's object is returned as `get` would return it."""
        if not callable(function):
            raise wrong_type("function", "a function of the current value", function)
        space = self._space
        whole_key = space.key(key)
        new: Any = None

        def changed(stored: bytes | None) -> bytes:
            nonlocal new
            present = deepcopy(default) if stored is None else space.loaded(whole_key, stored)
            given = [] if stored is None else space.remembered(stored, present)
            new = function(present)
            return space.encoded(whole_key, check_updated(new), stored, given)

        def result(written: bytes) -> Decoded:
            return space.loaded(whole_key, written) if space.keeps_unknown_fields else cast("Decoded", new)

        await space.before_write(whole_key)
        entries = (lambda written: indexes(result(written))) if callable(indexes) else indexes
        missing: Any = default if default is NoDefault.NO_DEFAULT else None
        return result(await self.client.update(whole_key, changed, default=missing, indexes=entries, **options))

    async def touch(self, key: GivenKey, ttl: Duration | None, **options: Unpack[MutationOptions]) -> int:
        """Makes `key` expire `ttl` from now, or never if `ttl` is None. Returns the record's version."""
        return await self.client.touch(self._space.key(key), ttl, **options)

    async def delete(self, key: GivenKey, **options: Unpack[DeleteOptions]) -> int:
        """Deletes `key`. Returns the version of the deletion, or 0 if the key did not exist."""
        return await self.client.delete(self._space.key(key), **options)

    async def transaction(
        self,
        function: Callable[["AsyncTransactionScope[Decoded, Key]"], Awaitable[Other]],
        *,
        timeout: Duration | None = None,
    ) -> Other:
        """Runs `function` like `AsyncClient.transaction`, with the keys and values of this view or collection."""
        from .transactions import run_transaction

        return await run_transaction(self._space, function, timeout)
