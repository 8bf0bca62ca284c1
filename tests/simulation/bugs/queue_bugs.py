"""Planted bugs in PatchFirst."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from ..world import seams
from ..world.patches import patched


@contextmanager
def retry_chooses_again() -> Iterator[None]:
    """Each attempt patches the record that it has found itself, whatever the note of an earlier one says."""

    def make(original: Any) -> Any:
        async def agree(notes: Any, round_: int, own: Any) -> Any:
            await original(notes, round_, own)
            return own

        return agree

    with patched(seams.NOTES_AGREE, make):
        yield


@contextmanager
def lost_job_taken_for_none() -> Iterator[None]:
    """A call whose job a rival has got reports an empty queue."""
    with patched(seams.FIRST_PATCHES_FREE_CANDIDATE, giving_up):
        yield


def giving_up(original: Any) -> Any:
    async def free_candidate(patches: Any, call: Any, first: Any) -> Any:
        candidate = await original(patches, call, first)
        return candidate if [candidate] == first[:1] else None

    return free_candidate


QUEUE_BUGS = (retry_chooses_again, lost_job_taken_for_none)
