# Written by `make client` from _async/client.py: change that module instead.
"""The client that programs create: the methods for records, with views, recipes and administration."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, overload

from ..._internal.arguments import Duration, Text, to_bytes
from .._core.value_codecs import CODECS, Codec, CodecName, Decoded, Model
from .admin import Admin
from .base_client import Result
from .deprecated import OldAdminMethods
from .indexes import IndexMethods
from .mapping import RecordMapping
from .recipes import Counter, Election, Lock, RateLimiter
from .view import View

if TYPE_CHECKING:
    from .._core.model_writes import OnLoss
    from .collection import Collection
    from .transactions import TransactionScope


class Client(IndexMethods, OldAdminMethods):
    """A client for programs with threads. Threads can share one client, and should keep it while they run.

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
    def admin(self) -> Admin:
        """The administration of the cluster: its nodes, users, roles and tokens."""
        # Not stored: a reference cycle would keep the connections of a dropped client until a garbage collection.
        admin: Admin = vars(self)["admin"] if "admin" in vars(self) else Admin(self._core, self._run)
        return admin

    @admin.setter
    def admin(self, replacement: Admin) -> None:
        """For mocks, and for subclasses that have an attribute of this name."""
        vars(self)["admin"] = replacement

    @admin.deleter
    def admin(self) -> None:
        vars(self).pop("admin", None)

    def transaction(
        self,
        function: Callable[["TransactionScope[bytes]"], Result],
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
        return self.namespace(b"").transaction(function, timeout=timeout)

    def namespace(self, prefix: Text) -> View[bytes]:
        """Returns a view of the keys with a prefix, which it adds to arguments and removes from results."""
        self._connections.check_usable()
        return View(client=self, prefix=to_bytes("prefix", prefix), codec=CODECS["bytes"])

    @overload
    def with_codec(self, codec: Codec[Decoded]) -> View[Decoded]: ...

    @overload
    def with_codec(self, codec: CodecName) -> View[Any]: ...

    def with_codec(self, codec: Codec[Any] | CodecName) -> View[Any]:
        """Returns a view that converts values: "bytes", "text", "json", "msgpack", or by a `Codec`."""
        return self.namespace(b"").with_codec(codec)

    def collection(
        self, model: type[Model], *, prefix: Text, index_prefix: str = "", on_loss: "OnLoss" = "warn"
    ) -> "Collection[Model]":
        """Returns the records under `prefix` as objects of a pydantic model, a dataclass or a msgspec struct.

        In the cluster, the names of the model's `__indexes__` begin with `index_prefix`. `on_loss` says what a write
        does if the model itself drops a value, as with an excluded field: "warn" once, "allow" or "refuse".
        """
        from .collection import Collection

        self._connections.check_usable()
        return Collection(
            client=self, model=model, prefix=to_bytes("prefix", prefix), index_prefix=index_prefix, on_loss=on_loss
        )

    def mapping(self, prefix: Text = b"", codec: Codec[Any] | CodecName = "bytes") -> RecordMapping[Any]:
        """Returns the values under a prefix as a dictionary. See `namespace` and `with_codec`."""
        return RecordMapping(self.namespace(prefix).with_codec(codec))

    def lock(self, name: Text, ttl: Duration = 10.0) -> Lock:
        """Returns a lock under the key `name`, not yet acquired. If its holder fails, it is free after `ttl`."""
        self._connections.check_usable()
        return Lock(client=self, name=name, ttl=ttl)

    def election(self, name: Text, ttl: Duration = 10.0) -> Election:
        """Returns the election under the key `name`. If its leader fails, another one is elected after `ttl`."""
        return Election(self.lock(name, ttl))

    def counter(self, name: Text) -> Counter:
        """Returns the counter under the key `name`."""
        self._connections.check_usable()
        return Counter(self, name)

    def rate_limiter(self, name: Text, limit: int, per: Duration) -> RateLimiter:
        """Returns the rate limiter under the key `name`, which grants `limit` permits in each window of `per`."""
        self._connections.check_usable()
        return RateLimiter(client=self, name=name, limit=limit, per=per)
