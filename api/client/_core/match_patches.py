"""The request of `patch_matches`, and the progress of a call. See docs/guide/patches.md."""

from dataclasses import replace
from typing import Any

from ringhold.core.language.arguments import check_bool, check_str, to_bytes, wrong_type
from ringhold.core.language.documents.json_forms import resumed_token, token_text

from ...errors import PartlyPatched, Reason, RingholdError, format_key
from ...proto.ringhold.v1.queries_pb2 import PatchMatchesRequest
from ..operations import EditOptions, PatchMatchesOptions, PatchProgress, check_edit_names, check_patch_ttl
from .query_pages import criteria_of

NAMED_KEYS_MAX = 100
"""The most keys of refused records that an error lists."""


def check_filter(given: Any) -> Any:
    """Refuses None as a filter: it would select all records, and is often a variable that was not set."""
    if given is None:
        raise wrong_type("filter", "a dict or its JSON text, with {} for all records", given)
    return given


def request_without_edits(wanted: Any, options: PatchMatchesOptions, key_prefix: bytes) -> PatchMatchesRequest:
    """Builds the request of `patch_matches`, except for its edits. Raises TypeError for an unknown option."""
    own = PatchMatchesOptions.__optional_keys__ - EditOptions.__optional_keys__
    check_edit_names({name: each for name, each in options.items() if name not in own})
    check_patch_ttl(options.get("ttl"), options.get("keep_ttl", True))
    prefix = key_prefix + to_bytes("prefix", options.get("prefix", b""))
    criteria = criteria_of(check_filter(wanted), prefix, options.get("hash_tag"), options.get("allow_scan", False))
    request = PatchMatchesRequest(criteria=criteria, dry_run=check_bool("dry_run", options.get("dry_run", False)))
    if (token := options.get("resume_token")) is not None:
        request.page_token = resumed_token(check_str("resume_token", token))
    return request


class PatchRun:
    """Counts the finished pages of one call and reports them to the callbacks, with `key_prefix` removed from keys."""

    def __init__(self, options: PatchMatchesOptions, key_prefix: bytes) -> None:
        self._on_progress = options.get("on_progress")
        self._on_refused = options.get("on_refused")
        for name, function in (("on_progress", self._on_progress), ("on_refused", self._on_refused)):
            if function is not None and not callable(function):
                raise wrong_type(name, "a function", function)
        self._key_prefix = key_prefix
        self._unreported: list[tuple[bytes, Exception]] = []
        self.progress = PatchProgress(0, 0, options.get("resume_token"))

    def add_page(self, patched: int, refusals: list[tuple[bytes, Exception]], next_token: bytes) -> None:
        before = self.progress
        self.progress = PatchProgress(
            before.patched + patched, before.refused + len(refusals), token_text(next_token) if next_token else None
        )
        for whole_key, error in refusals:
            key = whole_key.removeprefix(self._key_prefix)
            if self._on_refused is not None:
                self._on_refused(key, error)
            elif len(self._unreported) < NAMED_KEYS_MAX:
                self._unreported.append((key, error))
        if self._on_progress is not None:
            self._on_progress(self.progress)

    def result(self) -> int:
        """The number of patched records. Raises PartlyPatched if records were refused and there is no `on_refused`."""
        if not self._unreported:
            return self.progress.patched
        key, error = self._unreported[0]
        counts = f"{self.progress.patched} records were patched, and {self.progress.refused} were left as they are"
        raise self._error(f"{counts}; the first is {format_key(key)}: {error}") from error

    def interruption(self, error: RingholdError) -> PartlyPatched:
        """The error of a page that may have been applied, as a whole or in part."""
        is_final = error.reason in (Reason.REQUEST_EXPIRED, Reason.BAD_PAGE_TOKEN, Reason.READ_ONLY)
        if is_final or not self.progress.resume_token:
            self.progress = replace(self.progress, resume_token=None)
            remedy = "it can't be resumed"
        else:
            remedy = "continue with the resume token within five minutes"
        return self._error(
            f"at least {self.progress.patched} records were patched before {error.reason} ({error}); {remedy}"
        )

    def _error(self, message: str) -> PartlyPatched:
        details = {
            "patched": str(self.progress.patched),
            "refused": str(self.progress.refused),
            "refused_keys": ",".join(key.hex() for key, _ in self._unreported),
            "resume_token": self.progress.resume_token or "",
        }
        return PartlyPatched(Reason.PARTLY_PATCHED, message, details)
