"""The methods by which Celery stores results, groups and chords. Celery's own serializers convert the values."""

import logging
import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any

from celery import maybe_signature, states
from celery.backends.base import KeyValueStoreBackend
from celery.exceptions import BackendStoreError, ChordError, ImproperlyConfigured
from celery.result import GroupResult, allow_join_result

from ...api.client import Incomplete, InDoubt, InvalidRequest, KeyNotFound, Overloaded, Unavailable
from ..process_clients import process_connection, ttl_of
from .chords import ChordRecords, ChordState

logger = logging.getLogger(__name__)


class RingholdBackend(KeyValueStoreBackend):  # type: ignore[misc]  # Celery has no types
    """Results as records with a TTL. `result_backend_transport_options` may have the `timeout` of each call."""

    supports_autoexpire = True
    supports_failure_expires = True
    supports_native_join = True
    supports_result_compression = True

    def __init__(self, app: Any, url: str | None = None, **options: Any) -> None:
        super().__init__(app, url=url or "ringhold://", **options)
        try:
            timeout_s = app.conf.result_backend_transport_options.get("timeout", 10.0)
            self.client = process_connection(self.url, timeout_s).client
        except (InvalidRequest, TypeError) as error:
            raise ImproperlyConfigured(f"result_backend: {error}") from error

    def __reduce__(self, args: tuple[Any, ...] = (), kwargs: dict[str, Any] | None = None) -> Any:
        return super().__reduce__(args, {**(kwargs or {}), "url": self.url, "expires": self.expires})

    def as_uri(self, include_password: bool = False) -> str:
        return str(self.url) if include_password else re.sub(r"//:[^?]*@", "//:**@", self.url)

    def exception_safe_to_retry(self, exc: Exception) -> bool:
        """For `result_backend_always_retry`. Celery repeats only reads, and writes of whole values."""
        return isinstance(exc, Unavailable | Overloaded | Incomplete | InDoubt)

    def wait_for(
        self,
        task_id: str,
        timeout: float | None = None,
        interval: float = 0.5,
        no_ack: bool = True,
        on_interval: Callable[[], object] | None = None,
    ) -> Any:
        """`on_interval` raises the error of a failed parent, which callers expect in place of the body's ChordError.

        Celery calls it only between polls, and would miss a header and a body that fail within one interval.
        """
        meta = super().wait_for(task_id, timeout, interval, no_ack, on_interval)
        if on_interval and meta["status"] in states.PROPAGATE_STATES:
            on_interval()
        return meta

    def get(self, key: bytes) -> bytes | None:
        record = self.client.get(key, default=None)
        return None if record is None else record.value

    def mget(self, keys: Iterable[bytes]) -> list[bytes | None]:
        return [None if record is None else record.value for record in self.client.get_many(keys)]

    def set(self, key: bytes, value: bytes | str) -> None:
        self._set_with_state(key, value, states.SUCCESS)

    def _set_with_state(self, key: bytes, value: bytes | str, state: str) -> None:
        failure_expires = self.app.conf.result_failure_expires if state == states.FAILURE else None
        expires = self.expires if failure_expires is None else self.prepare_expires(failure_expires)
        try:
            self.client.set(key, value, ttl=ttl_for(expires))
        except InvalidRequest as error:  # mostly a result that is too large; Celery then lets the task fail
            raise BackendStoreError(str(error)) from error

    def delete(self, key: bytes) -> None:
        self.client.delete(key)

    def expire(self, key: bytes, value: float | None) -> None:
        with suppress(KeyNotFound):
            self.client.touch(key, ttl_for(value))

    def apply_chord(self, header_result_args: tuple[Any, ...], body: Any, **options: Any) -> None:
        group_id, results = header_result_args[:2]
        # A header from a generator must not be consumed here. As in Celery's backend for Redis, it counts as flat.
        is_nested = type(results) in (list, tuple) and any(isinstance(each, GroupResult) for each in results)
        self._chord(group_id).begin(is_nested=is_nested)
        if is_nested:
            self.app.GroupResult(*header_result_args).save(backend=self)
            self.expire(self.get_key_for_group(group_id), self.chord_expires)

    def set_chord_size(self, group_id: str, chord_size: int) -> None:
        self._chord(group_id).set_size(chord_size)

    def add_to_chord(self, chord_id: str, result: Any) -> None:
        self._chord(chord_id).add_task()

    def on_chord_part_return(self, request: Any, state: str, result: Any, **options: Any) -> None:
        if not request.group or not request.id:
            return
        chord = self._chord(request.group)
        part = self.encode([request.id, state, self.encode_result(result, state)])
        progress = chord.store_part(request.id, request.group_index, part)
        if progress.is_complete:
            chord.finish(lambda: self._send_body(request, chord, progress))

    def _chord(self, group_id: str) -> ChordRecords:
        ttl = ttl_for(self.chord_expires)
        return ChordRecords(client=self.client, prefix=self.group_keyprefix, group_id=group_id, ttl=ttl)

    def _send_body(self, request: Any, chord: ChordRecords, progress: ChordState) -> None:
        """Sends the body with the results of the header. Any error becomes its result, so that nobody waits forever."""
        body = maybe_signature(request.chord, app=self.app)
        try:
            body.delay(self._header_results(request.group, chord, progress))
        except Exception as error:
            logger.exception("Chord %r has failed", request.group)
            failure = error
            if not isinstance(error, ChordError):
                failure = ChordError(f"Callback error: {error!r}")
                failure.__cause__ = error
            self.chord_error_from_stack(body, failure)

    def _header_results(self, group_id: str, chord: ChordRecords, progress: ChordState) -> list[Any]:
        """Raises ChordError if a task has failed, or if the header has taken longer than its records live."""
        parts = [self.decode(part) for part in chord.parts()]
        for task_id, state, result in parts:
            if state in states.PROPAGATE_STATES:
                cause = self.exception_to_python(result)
                raise ChordError(f"Dependency {task_id} raised {cause!r}") from cause
        header = self.restore_group(group_id, cache=False) if progress.is_nested else None
        if len(parts) < progress.returned or (progress.is_nested and header is None):
            raise ChordError(f"Results of the header {group_id} have expired: raise result_chord_expires")
        if header is None:
            return [result for _, _, result in parts]
        with allow_join_result():
            return list(header.join_native(timeout=self.app.conf.result_chord_join_timeout))


def ttl_for(expires: float | None) -> float | None:
    """For Celery, a lifetime of 0 or None means that a result never expires. With a negative one it is gone at once."""
    return ttl_of(max(expires, 0.001)) if expires else None
