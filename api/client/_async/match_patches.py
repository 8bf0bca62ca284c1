"""Runs the pages of `patch_matches`. See docs/internals/query-execution.md.

The nodes patch what they can, and return the other keys of a page as *left*. For a collection, the client then reads,
patches and writes those records in *rounds*, until no other write intervenes.
"""

from collections.abc import Callable, Sequence
from hashlib import blake2b
from itertools import count
from typing import TYPE_CHECKING, Any

from ringhold.core.language.arguments import Duration
from ringhold.core.wire.commands import REQUEST_ID_BYTES
from ringhold.core.wire.status import from_operation_error

from ...errors import AccessDenied, ConditionNotMet, InvalidRequest, Reason, RingholdError, error_for
from ...proto.ringhold.v1.queries_pb2 import LeftRecord, PatchMatchesRequest, PatchMatchesResponse
from .._core.match_patches import PatchRun, request_without_edits
from .._core.model_mismatch import ModelMismatch
from ..operations import EDIT_NAMES, Fields, Filter, Patch, PatchMatchesOptions, Set
from ..results import Record, RequestOutcome
from .diagnostics import diagnostics_of
from .sender import sender_of

if TYPE_CHECKING:
    from .client import AsyncClient

FOR_THE_MODEL = ("", Reason.RECORD_NOT_PATCHABLE, Reason.PATCHES_TOO_LARGE)
"""The reasons for which the client patches a record through its model. Empty means that the nodes have not tried."""

REFUSALS = (Reason.DUPLICATE_VALUE, Reason.RECORD_NOT_INDEXABLE, Reason.VALUE_TOO_LARGE, Reason.QUOTA_EXCEEDED)

RECORDS_PER_ROUND_MAX = 32
ROUNDS_MAX = 100
"""If other writers change a record between its read and its write this many times, it is left as it is."""

Refusals = list[tuple[bytes, Exception]]


class AsyncMatchPatches:
    """One call of `patch_matches`. A collection's `by_model` returns a record's new value, or None for no match."""

    def __init__(
        self,
        *,
        client: "AsyncClient",
        request: PatchMatchesRequest,
        options: PatchMatchesOptions,
        key_prefix: bytes = b"",
        by_model: Callable[[Record], bytes | None] | None = None,
    ) -> None:
        self._client = client
        self._sender = sender_of(client)
        self._request = request
        self._options = options
        self._timeout: Duration = self._sender.core.call_timeout_s(options.get("timeout"))
        self._run = PatchRun(options, key_prefix)
        self._by_model = by_model

    async def run(self) -> int:
        request = self._request
        has_answer = False
        while True:
            try:
                page = await self._sender.bulk_read(request, self._timeout)
                has_answer = True
                patched, refusals = await self._finish(page)
            except RingholdError as error:
                is_wrong_call = not has_answer and isinstance(error, InvalidRequest | AccessDenied)
                if request.dry_run or not request.page_token or is_wrong_call:
                    raise
                raise self._run.interruption(error) from error
            self._run.add_page(patched, refusals, page.next_page_token)
            if not page.next_page_token:
                return self._run.result()
            request.page_token = page.next_page_token

    def interruption(self, error: RingholdError) -> RingholdError:
        return self._run.interruption(error)

    async def _finish(self, page: PatchMatchesResponse) -> tuple[int, Refusals]:
        """Patches what the nodes have left of a page. Returns the number patched, and the refused keys with errors."""
        refusals: Refusals = []
        loadable = []
        for left in page.left:
            if self._by_model is not None and left.error.reason in FOR_THE_MODEL:
                loadable.append(left)
            else:
                refusals.append((left.key, from_operation_error(left.error)))
        patched = page.count
        for start in range(0, len(loadable), RECORDS_PER_ROUND_MAX):
            patched += await self._patch_loaded(page.page_id, loadable[start : start + RECORDS_PER_ROUND_MAX], refusals)
        return patched, refusals

    async def _patch_loaded(self, page_id: bytes, records: Sequence[LeftRecord], refusals: Refusals) -> int:
        """Reads, patches and writes records until no other write intervenes. Returns how many are patched.

        The write of a key in a round has the same request id whenever the page is repeated, and a round follows only
        one that has certainly not patched the record. So none is patched twice.
        """
        patched = 0
        for round_ in range(ROUNDS_MAX):
            found = await self._client.get_many([each.key for each in records], timeout=self._timeout)
            writes: list[tuple[LeftRecord, Set]] = []
            for left, record in zip(records, found, strict=True):
                write = self._write_for(record, write_id(page_id, left.key, round_), left.anchor)
                if isinstance(write, Set):
                    writes.append((left, write))
                elif await self._was_patched(page_id, left, round_):
                    patched += 1
                elif write is not None:
                    refusals.append((left.key, write))
            results = await self._client.batch(
                [write for _, write in writes], timeout=self._timeout, raise_on_error=False
            )
            records = []
            for (left, _), result in zip(writes, results, strict=True):
                if await self._has_patched(result, page_id, left, round_):
                    patched += 1
                elif isinstance(result, RingholdError) and result.reason in REFUSALS:
                    refusals.append((left.key, result))
                else:
                    records.append(left)
            if not records:
                return patched
        error = ConditionNotMet(
            Reason.CONDITION_NOT_MET, f"the record has changed {ROUNDS_MAX} times while it was read"
        )
        refusals += [(each.key, error) for each in records]
        return patched

    def _write_for(self, record: Record | None, request_id: bytes, anchor: int) -> Set | ModelMismatch | None:
        """Returns the conditional write for a record, the model's error, or None if the record no longer matches."""
        assert self._by_model is not None
        if record is None:
            return None
        try:
            value = self._by_model(record)
        except ModelMismatch as error:
            return error
        if value is None:
            return None
        ttl, keep_ttl = self._options.get("ttl"), self._options.get("keep_ttl", True)
        return Set(
            record.key, value, record.indexes, request_id, anchor, ttl, keep_ttl=keep_ttl, if_version=record.version
        )

    async def _has_patched(self, result: object, page_id: bytes, left: LeftRecord, round_: int) -> bool:
        """Whether the write of a round has been applied, now or when the page was tried before."""
        if not isinstance(result, RingholdError):
            return True
        if result.reason == Reason.REQUEST_ID_REUSED:
            return bool(await self._earlier_result(write_id(page_id, left.key, round_), left))
        if result.reason in REFUSALS:  # it may come before the request id is looked up, and be that of a second patch
            return await self._was_patched(page_id, left, round_)
        if result.reason in (Reason.CONDITION_NOT_MET, Reason.REQUEST_ABORTED):
            return False
        raise result

    async def _was_patched(self, page_id: bytes, left: LeftRecord, first_round: int) -> bool:
        """Whether a record that gets no write, or refuses it, has been patched when the page was tried before."""
        if self._options.get("resume_token") is None:
            return False
        for round_ in count(first_round):  # until a round has patched it, or was never sent
            if (is_applied := await self._earlier_result(write_id(page_id, left.key, round_), left)) is not False:
                break
        return bool(is_applied)

    async def _earlier_result(self, request_id: bytes, left: LeftRecord) -> bool | None:
        """Whether a write has changed its record. None if there has been no such write."""
        resolution = await self._client.resolve(
            request_id=request_id, anchor=left.anchor, key=left.key, timeout=self._timeout
        )
        if resolution.outcome is RequestOutcome.UNKNOWN:
            raise error_for(Reason.REQUEST_EXPIRED, "the page has taken more than five minutes")
        if resolution.outcome is RequestOutcome.ABORTED:
            return None
        return not any(each.error for each in resolution.results)


def write_id(page_id: bytes, key: bytes, round_: int) -> bytes:
    return blake2b(b"%b%d/%b" % (page_id, round_, key), digest_size=REQUEST_ID_BYTES).digest()


async def patch_matches(
    client: "AsyncClient", filter: Filter, merge: Fields | None, options: PatchMatchesOptions, key_prefix: bytes
) -> int:
    """Patches the stored records that match `filter`. Reports keys without `key_prefix`, the prefix of a view."""
    request = request_without_edits(filter, options, key_prefix)
    edits: Any = {
        name: each for name, each in options.items() if name in (*EDIT_NAMES, "ttl", "keep_ttl", "literal_names")
    }
    patch = Patch(b"", merge, **edits)
    patch._fill_edits(request.edits)
    patches = AsyncMatchPatches(client=client, request=request, options=options, key_prefix=key_prefix)
    if request.page_token:
        return await patches.run()
    diagnostics = diagnostics_of(client, request.criteria, options.get("timeout"))
    await diagnostics.before_bulk_write(patch)
    count = await patches.run()
    if not count:
        await diagnostics.after_result(count)
    return count
