"""The session backend for Django, with an index from users to their sessions. See docs/guide/frameworks.md."""

from contextlib import suppress
from hashlib import sha256
from typing import Any
from urllib.parse import quote

from asgiref.sync import sync_to_async
from django.conf import settings
from django.contrib.auth import SESSION_KEY
from django.contrib.sessions.backends.base import CreateError, SessionBase, UpdateError
from django.core.cache import caches
from django.core.exceptions import ImproperlyConfigured

from ...api.client import Client, ConditionNotMet
from ..lifetimes import ttl_of
from ..process_clients import ConnectedBackend
from .cache import RingholdCache


class SessionRecords(ConnectedBackend[Client]):
    """The keys and the index of this site's sessions. They use the cluster and the prefix of the session cache."""

    def __init__(self) -> None:
        cache = caches[settings.SESSION_CACHE_ALIAS]
        if not isinstance(cache, RingholdCache):
            raise ImproperlyConfigured(
                f"sessions in Ringhold connect like the cache {settings.SESSION_CACHE_ALIAS!r}, which is not a "
                "RingholdCache: let SESSION_CACHE_ALIAS name one"
            )
        self.connection = cache.connection
        self.index = f"{cache.prefix}session-user"
        self._site = quote(cache.key_prefix, safe="")
        self._prefix = f"{cache.prefix}session/{self._site}:"

    def key_of(self, session_key: str) -> bytes:
        """The key of a session's record. It is hashed, because a session key is a secret, and comes from a browser."""
        return f"{self._prefix}{sha256(session_key.encode(errors='surrogatepass')).hexdigest()}".encode()

    def index_value_of(self, user_id: object) -> str:
        return f"{self._site}:{user_id}"


class SessionStore(SessionBase):
    """Sessions as records with a TTL. They are signed and serialized as in Django's backend for databases."""

    def __init__(self, session_key: str | None = None) -> None:
        super().__init__(session_key)
        self._records = SessionRecords()

    def exists(self, session_key: str | None) -> bool:
        if session_key is None:
            return False
        return self._records.connection.run(lambda client: client.exists(self._records.key_of(session_key)))

    def load(self) -> dict[str, Any]:
        if self.session_key is None:
            return {}
        key = self._records.key_of(self.session_key)
        record = self._records.connection.run(lambda client: client.get(key, default=None))
        if record is None:
            self._session_key = None  # a browser must not choose its key
            return {}
        return self.decode(record.value.decode(errors="replace"))

    def create(self) -> None:
        while True:
            self._session_key = self._get_new_session_key()  # type: ignore[attr-defined]  # missing in the stubs
            with suppress(CreateError):
                self.save(must_create=True)
                self.modified = True
                return

    def save(self, must_create: bool = False) -> None:
        if self.session_key is None:
            self.create()
            return
        records = self._records
        key = records.key_of(self.session_key)
        session = self._get_session(no_load=must_create)  # type: ignore[attr-defined]
        user = {records.index: records.index_value_of(session[SESSION_KEY])} if SESSION_KEY in session else None
        try:
            if (age_s := self.get_expiry_age()) > 0:
                # The condition keeps a request that is still running from bringing back a session that has been ended.
                value, ttl = self.encode(session), ttl_of(age_s)
                records.connection.run(
                    lambda client: client.set(
                        key, value, user, ttl=ttl, if_absent=must_create, if_present=not must_create
                    )
                )
            elif not must_create:
                records.connection.run(lambda client: client.delete(key))
        except ConditionNotMet:
            raise (CreateError if must_create else UpdateError) from None

    def delete(self, session_key: str | None = None) -> None:
        if (session_key := self.session_key if session_key is None else session_key) is not None:
            self._records.connection.run(lambda client: client.delete(self._records.key_of(session_key)))

    @classmethod
    def clear_expired(cls) -> None:
        """Does nothing: the cluster removes them."""


def end_sessions(user: Any, *, keep: SessionBase | None = None) -> int:
    """Logs a user out everywhere, except in the session `keep`. Returns the number of sessions that have ended.

    `user` is a user or its primary key. It covers every session that was saved before the call.
    """
    if (user_id := getattr(user, "pk", user)) is None:
        raise ValueError("end_sessions needs a user who has a primary key")
    records = SessionRecords()
    kept = records.key_of(keep.session_key) if keep is not None and keep.session_key else None

    def end_all(client: Client) -> int:
        matches = client.find(records.index, records.index_value_of(user_id), with_records=False, missing_ok=True)
        return sum(client.delete(match.key) != 0 for match in matches if match.key != kept)

    return records.connection.run(end_all)


async def aend_sessions(user: Any, *, keep: SessionBase | None = None) -> int:
    """See `end_sessions`."""
    return await sync_to_async(end_sessions)(user, keep=keep)
