"""The methods by which Celery stores results, groups and chords. Celery's own serializers convert the values.

A *chord* runs its *body* task once all tasks of its *header* have returned. Each returned result is a *part*.
"""

import logging
import operator
import re
import time
from collections.abc import Callable, Iterable
from datetime import timedelta
from secrets import token_hex
from typing import Any, TypeVar

from celery import maybe_signature, states
from celery.backends.base import KeyValueStoreBackend
from celery.exceptions import BackendStoreError, ChordError, ImproperlyConfigured
from celery.result import GroupResult, allow_join_result
from celery.utils.time import get_exponential_backoff_interval

from ...api.client import (
    Client,
    ClusterMismatch,
    Incomplete,
    InDoubt,
    InvalidRequest,
    Overloaded,
    RingholdError,
    Unavailable,
)
from ..lifetimes import ttl_of
from ..process_clients import ConnectedBackend, process_connection
from .chords import ChordRecords, ChordState
from .chunks import CONTENT_BYTES_MAX, ChunksMissing, LargeRecord

Result = TypeVar("Result")

RESULT_BYTES_MAX = 64 * 1024 * 1024
"""The default of the option `result_bytes_max`."""
SHORT_TEXT_MAX = 2_000
"""The characters that remain of an error's message, and of its traceback, if its record is above that limit."""
SHORT_RECORD_BYTES = 64 * 1024
"""The lowest allowed `result_bytes_max`. It fits a shortened message and traceback at 12 bytes per character."""

HOOKS = {
    "_set_with_state": "result_failure_expires has no effect",
    "_store_result": "a task whose error is too large to be stored stays PENDING",
}
"""The private methods that Celery's backends override, and what is lost if a version of Celery lacks one."""

logger = logging.getLogger(__name__)


class RingholdBackend(ConnectedBackend[Client], KeyValueStoreBackend):  # type: ignore[misc]  # Celery has no types
    """Stores results as records with a TTL. Its transport options are `timeout` and `result_bytes_max`."""

    supports_autoexpire = True
    supports_failure_expires = True
    supports_native_join = True
    supports_result_compression = True

    def __init__(self, app: Any, url: str | None = None, **options: Any) -> None:
        options.setdefault("expires_type", float)  # like the backend for Redis, it takes the text of a number
        super().__init__(app, url=url or "ringhold://", **options)
        for hook, loss in HOOKS.items():
            if not hasattr(KeyValueStoreBackend, hook):
                logger.warning("This version of Celery lacks %s, so %s: upgrade Ringhold", hook, loss)
        transport_options = app.conf.result_backend_transport_options
        self._bytes_max = transport_options.get("result_bytes_max", RESULT_BYTES_MAX)
        if not isinstance(self._bytes_max, int) or not SHORT_RECORD_BYTES <= self._bytes_max <= CONTENT_BYTES_MAX:
            raise ImproperlyConfigured(
                f"result_bytes_max is from {SHORT_RECORD_BYTES} to {CONTENT_BYTES_MAX}, not {self._bytes_max!r}"
            )
        try:
            self.connection = process_connection(self.url, transport_options.get("timeout", 10.0))
        except (InvalidRequest, TypeError) as error:
            raise ImproperlyConfigured(f"result_backend: {error}") from error

    def __reduce__(self, args: tuple[Any, ...] = (), kwargs: dict[str, Any] | None = None) -> Any:
        return super().__reduce__(args, {**(kwargs or {}), "url": self.url, "expires": self.expires})

    def as_uri(self, include_password: bool = False) -> str:
        return str(self.url) if include_password else re.sub(r"//:[^?]*@", "//:**@", self.url)

    def exception_safe_to_retry(self, exc: Exception) -> bool:
        """Whether `result_backend_always_retry` applies. Reads, whole writes and chord steps can all be repeated."""
        return isinstance(exc, Unavailable | Overloaded | Incomplete | InDoubt)

    def wait_for(
        self,
        task_id: str,
        timeout: float | None = None,
        interval: float = 0.5,
        no_ack: bool = True,
        on_interval: Callable[[], object] | None = None,
    ) -> Any:
        """Waits for a result, and calls `on_interval` once more, which raises the error of a failed parent.

        Callers expect that error instead of the body's ChordError. Celery calls the hook only between polls, and would
        miss a header and a body that fail within one interval.
        """
        meta = super().wait_for(task_id, timeout, interval, no_ack, on_interval)
        if on_interval and meta["status"] in states.PROPAGATE_STATES:
            on_interval()
        return meta

    def get(self, key: bytes) -> bytes | None:
        return self.connection.run(lambda client: LargeRecord(client, key).read())

    def mget(self, keys: Iterable[bytes]) -> list[bytes | None]:
        wanted = list(keys)

        def read_all(client: Client) -> list[bytes | None]:
            records = zip(wanted, client.get_many(wanted), strict=True)
            return [LargeRecord(client, key).content_of(record) for key, record in records]

        return self._with_retries(read_all)

    def set(self, key: bytes, value: bytes | str) -> None:
        self._set_with_state(key, value, states.SUCCESS)

    def _set_with_state(self, key: bytes, value: bytes | str, state: str) -> None:
        failure_expires = self.app.conf.result_failure_expires if state == states.FAILURE else None
        expires = self.expires if failure_expires is None else self.prepare_expires(failure_expires, float)
        content = self._within_limit(value)
        try:
            self.connection.run(lambda client: LargeRecord(client, key).write(content, ttl_for(expires)))
        except InvalidRequest as error:  # Celery then lets the task fail
            raise BackendStoreError(str(error)) from error

    def _store_result(
        self, task_id: str, result: Any, state: str, traceback: str | None = None, request: Any = None, **options: Any
    ) -> Any:
        """Stores a state. Too large a success raises, and other states are shortened so that none stays PENDING."""
        try:
            return super()._store_result(task_id, result, state, traceback, request, **options)
        except ChunksMissing as error:  # Celery reads the earlier state first, so the task could never end
            logger.warning("The earlier state of task %r is replaced unread: %s", task_id, error)
            self.delete(self.get_key_for_task(task_id))
            return self._store_result(task_id, result, state, traceback, request, **options)
        except BackendStoreError as error:
            if state == states.SUCCESS:
                raise
            logger.warning("The state %s of task %r is stored without its details: %s", state, task_id, error)
        short_traceback = traceback[-SHORT_TEXT_MAX:] if traceback else None
        meta = {
            "task_id": task_id,
            "status": state,
            "result": self._shortened(result, state),
            "traceback": short_traceback,
            "children": [],
            "date_done": self.app.now().isoformat() if state in states.READY_STATES else None,
        }
        self._set_with_state(self.get_key_for_task(task_id), self.encode(meta), state)
        return result

    def delete(self, key: bytes) -> None:
        self.connection.run(lambda client: LargeRecord(client, key).delete())

    def expire(self, key: bytes, value: float | None) -> None:
        self._with_retries(lambda client: LargeRecord(client, key).touch(ttl_for(value)))

    def apply_chord(self, header_result_args: tuple[Any, ...], body: Any, **options: Any) -> None:
        group_id, results = header_result_args[:2]
        # A header from a generator must not be consumed here. As in Celery's backend for Redis, it counts as flat.
        is_nested = type(results) in (list, tuple) and any(isinstance(each, GroupResult) for each in results)
        self._on_chord(group_id, lambda chord: chord.begin(is_nested=is_nested))
        if is_nested:
            self.app.GroupResult(*header_result_args).save(backend=self)
            self._on_chord(group_id, lambda chord: self._keep_header(group_id, chord))

    def set_chord_size(self, group_id: str, chord_size: int) -> None:
        self._on_chord(group_id, lambda chord: chord.set_size(chord_size))

    def add_to_chord(self, chord_id: str, result: Any) -> None:
        token = token_hex(8)
        self._on_chord(chord_id, lambda chord: chord.add_task(token))

    def on_chord_part_return(self, request: Any, state: str, result: Any, **options: Any) -> None:
        """Stores a task's result as a part of its chord, and sends the body if that completes the header.

        After an error of the cluster, `_on_chord` may run `count` again from its start. A part counts only once, and
        `is_sent` outlives the runs, so that this call sends the body only once.
        """
        if not request.group or not request.id:
            return
        part = self._part_of(request.id, state, result)
        is_sent = False

        def send_once(chord: ChordRecords, progress: ChordState) -> None:
            nonlocal is_sent
            if not is_sent:  # otherwise the cluster went away before it had recorded that
                self._send_body(request, chord, progress)
                is_sent = True

        def keep_header(chord: ChordRecords, progress: ChordState) -> None:
            if progress.is_nested:
                self._keep_header(request.group, chord)

        def count(chord: ChordRecords) -> None:
            progress = chord.store_part(request.id, request.group_index, part)
            if progress.is_complete or is_sent:  # an earlier run may have deleted the state, but not yet the parts
                # Under a lock: sends the body unless another worker has, and deletes the chord's records.
                chord.finish(lambda: send_once(chord, progress))
            else:
                # Renews the TTLs of the parts and of a nested header, while other tasks still run.
                chord.keep_parts(lambda: keep_header(chord, progress))

        self._on_chord(request.group, count)

    def _with_retries(self, operation: Callable[[Client], Result]) -> Result:
        """Applies `result_backend_always_retry` where Celery does not."""
        retries = 0
        while True:
            try:
                return self.connection.run(operation)
            except RingholdError as error:
                if not (self.always_retry and self.exception_safe_to_retry(error) and retries < self.max_retries):
                    raise
                logger.warning("A call of the result backend is repeated: %s", error)
                try:
                    self.on_backend_retryable_error(error)
                except Exception:  # as in Celery's own loop: the application's hook must not end the retries
                    logger.exception("on_backend_retryable_error has failed; the call is repeated anyway")
            retries += 1
            pauses_ms = self.base_sleep_between_retries_ms, retries, self.max_sleep_between_retries_ms
            time.sleep(get_exponential_backoff_interval(*pauses_ms, full_jitter=True) / 1000)

    def _on_chord(self, group_id: str, step: Callable[[ChordRecords], None]) -> None:
        ttl = ttl_for(self.chord_expires)
        prefix = self.group_keyprefix
        self._with_retries(lambda client: step(ChordRecords(client=client, prefix=prefix, group_id=group_id, ttl=ttl)))

    def _within_limit(self, value: bytes | str) -> bytes:
        content = value.encode() if isinstance(value, str) else value
        if len(content) > self._bytes_max:
            raise BackendStoreError(f"the result has {len(content)} bytes, but result_bytes_max is {self._bytes_max}")
        return content

    def _shortened(self, encoded: Any, state: str) -> Any:
        """Replaces a large exception by one with the beginning of its text. Both are as `encode_result` gives them."""
        if state not in states.EXCEPTION_STATES or len(self.encode(encoded)) <= SHORT_TEXT_MAX:
            return encoded
        text = repr(self.exception_to_python(encoded))[:SHORT_TEXT_MAX]
        return self.encode_result(BackendStoreError(f"the error is too large to be stored: {text}"), state)

    def _part_of(self, task_id: str, state: str, result: Any) -> bytes:
        """What a chord keeps of a task. Raises BackendStoreError for too large a success, but never for a failure."""
        encoded = self.encode_result(result, state)
        try:
            return self._within_limit(self.encode([task_id, state, encoded]))
        except BackendStoreError:
            return self._within_limit(self.encode([task_id, state, self._shortened(encoded, state)]))

    def _keep_header(self, group_id: str, chord: ChordRecords) -> None:
        """Renews the saved group of a nested header for as long as the parts or a result live: callers read it too."""
        result_ttl = ttl_for(self.expires)
        ttl = None if result_ttl is None or chord.part_ttl is None else max(result_ttl, chord.part_ttl)
        LargeRecord(chord.client, self.get_key_for_group(group_id)).touch(ttl)

    def _send_body(self, request: Any, chord: ChordRecords, progress: ChordState) -> None:
        """Sends the body with the results of the header. An error becomes its result, so that nobody waits forever."""
        body = maybe_signature(request.chord, app=self.app)
        results = None
        try:
            results = self._header_results(request.group, chord, progress)
            # Celery's private wrapper only puts pauses between the broker's retries.
            getattr(self.app.amqp, "_retry_publish", operator.call)(body.delay, results)
        except Exception as error:
            is_retried = self.always_retry and self.exception_safe_to_retry(error)
            if results is None and (is_retried or isinstance(error, ClusterMismatch)):
                raise  # nothing is sent yet, and the caller starts again
            logger.exception("Chord %r has failed", request.group)
            failure = error
            if not isinstance(error, ChordError):
                failure = ChordError(f"Callback error: {error!r}")
                failure.__cause__ = error
            self.chord_error_from_stack(body, failure)

    def _header_results(self, group_id: str, chord: ChordRecords, progress: ChordState) -> list[Any]:
        """Raises ChordError if a task has failed, or if records of the header are gone."""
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
        return list(self._nested_result(header, {task_id: result for task_id, _, result in parts}))

    def _nested_result(self, member: Any, parts: dict[str, Any]) -> Any:
        """The results of a header's member. It prefers the chord's parts: a task's own may be ignored or expired."""
        if isinstance(member, GroupResult):
            return [self._nested_result(each, parts) for each in member.results]
        if member.id in parts:
            return parts[member.id]
        with allow_join_result():
            return member.get(timeout=self.app.conf.result_chord_join_timeout)


def ttl_for(expires: float | None) -> timedelta | None:
    """Converts Celery's lifetime to a TTL. 0 and None never expire, and a negative lifetime expires at once."""
    return ttl_of(expires) if expires else None
