"""The client that programs create: the methods for records, with views, recipes and administration."""

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, overload

from ..._internal.arguments import Duration, Text, to_bytes
from .._core.value_codecs import CODECS, Codec, CodecName, Decoded, Model
from .admin import AsyncAdmin
from .base_client import Result
from .deprecated import AsyncOldAdminMethods
from .indexes import AsyncIndexMethods
from .recipes import AsyncCounter, AsyncElection, AsyncLock, AsyncRateLimiter
from .view import AsyncView

if TYPE_CHECKING:
    from .._core.model_writes import OnLoss
    from .collection import AsyncCollection
    from .transactions import AsyncTransactionScope


class AsyncClient(AsyncIndexMethods, AsyncOldAdminMethods):
    """A client for asyncio. The tasks of an event loop can share one client, and should keep it while they run.

    `endpoints` are the gRPC addresses (host:port) of two or more nodes. The client learns the others from the cluster.
    A URL like "ringhold://:TOKEN@a:50051,b:50051?tls_ca_file=ca.crt" can take their place.
    Without them, environment variables and the user's configuration file say how to connect; see
    docs/reference/python.md. It connects at the first call. Each call returns a result or raises an error of
    `ringhold.api.errors` within `timeout`, in seconds or as a timedelta.

    Keys and values are bytes, or str, which is encoded as UTF-8. Index values are bytes, str, numbers,
    bools, dates, datetimes or UUIDs. Results are always bytes; `Match.decoded_index_value` is the value itself.

    `tls` turns on TLS: a `Tls` names the files, True means the CAs of the system. `token` is needed if the cluster has
    users. It may be a function, which is called again after a minute and when a node refuses its token.
    """

    @property
    def admin(self) -> AsyncAdmin:
        """The administration of the cluster: its nodes, users, roles and tokens."""
        # Not stored: a reference cycle would keep the connections of a dropped client until a garbage collection.
        admin: AsyncAdmin = vars(self)["admin"] if "admin" in vars(self) else AsyncAdmin(self._core, self._run)
        return admin

    @admin.setter
    def admin(self, replacement: AsyncAdmin) -> None:
        """For mocks, and for subclasses that have an attribute of this name."""
        vars(self)["admin"] = replacement

    @admin.deleter
    def admin(self) -> None:
        vars(self).pop("admin", None)

    async def transaction(
        self,
        function: Callable[["AsyncTransactionScope[bytes]"], Awaitable[Result]],
        *,
        timeout: Duration | None = None,
    ) -> Result:
        """Runs `function`, which reads and writes through its argument, as one atomic step. Returns its result.

        If somebody else changes a record that it has read, it runs again, so it should have no other effects. A run may
        see records of different instants, but then neither its writes nor its result nor its exception count. If it
        raises an exception, nothing is written. Queries, and other calls of the client, are no part of the transaction.

        `timeout` holds for each request, and TransactionConflict is raised if there still are conflicts after it. After
        InDoubt, use `resolve`: the writes were made if the outcome is APPLIED, `succeeded`, and no result has an error.
        """
        return await self.namespace(b"").transaction(function, timeout=timeout)

    def namespace(self, prefix: Text) -> AsyncView[bytes]:
        """Returns a view of the keys with a prefix, which it adds to arguments and removes from results."""
        self._connections.check_usable()
        return AsyncView(client=self, prefix=to_bytes("prefix", prefix), codec=CODECS["bytes"])

    @overload
    def with_codec(self, codec: Codec[Decoded]) -> AsyncView[Decoded]: ...

    @overload
    def with_codec(self, codec: CodecName) -> AsyncView[Any]: ...

    def with_codec(self, codec: Codec[Any] | CodecName) -> AsyncView[Any]:
        """Returns a view that converts values: "bytes", "text", "json", "msgpack", or by a `Codec`."""
        return self.namespace(b"").with_codec(codec)

    def collection(
        self, model: type[Model], *, prefix: Text, index_prefix: str = "", on_loss: "OnLoss" = "warn"
    ) -> "AsyncCollection[Model]":
        """Returns the records under `prefix` as objects of a pydantic model, a dataclass or a msgspec struct.

        In the cluster, the names of the model's `__indexes__` begin with `index_prefix`. `on_loss` says what a write
        does if the model itself drops a value, as with an excluded field: "warn" once, "allow" or "refuse".
        """
        from .collection import AsyncCollection

        self._connections.check_usable()
        return AsyncCollection(
            client=self, model=model, prefix=to_bytes("prefix", prefix), index_prefix=index_prefix, on_loss=on_loss
        )

    # `make client` adds `mapping` here. The methods of a dictionary can only block.

    def lock(self, name: Text, ttl: Duration = 10.0) -> AsyncLock:
        """Returns a lock under the key `name`, not yet acquired. If its holder fails, it is free after `ttl`."""
        self._connections.check_usable()
        return AsyncLock(client=self, name=name, ttl=ttl)

    def election(self, name: Text, ttl: Duration = 10.0) -> AsyncElection:
        """Returns the election under the key `name`. If its leader fails, another one is elected after `ttl`."""
        return AsyncElection(self.lock(name, ttl))

    def counter(self, name: Text) -> AsyncCounter:
        """Returns the counter under the key `name`."""
        self._connections.check_usable()
        return AsyncCounter(self, name)

    def rate_limiter(self, name: Text, limit: int, per: Duration) -> AsyncRateLimiter:
        """Returns the rate limiter under the key `name`, which grants `limit` permits in each window of `per`."""
        self._connections.check_usable()
        return AsyncRateLimiter(client=self, name=name, limit=limit, per=per)
