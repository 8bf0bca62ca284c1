"""The notes that give all attempts of a request the same anchor, if its caller has chosen only the id (P3).

An *anchor* is the log time from which a request's outcome is kept for retries (dedupe.py). For such a request it is the
log time of the first attempt, which that attempt stores as a *note*: an outcome under a name derived from the id.
A note needs an anchor itself, so log time is divided into *periods* as long as the window. The first attempt leaves its
note at the start of the next period, where the attempts of both periods find it.

For example, with periods of 300 s, these attempts all have the same id:

    log time    looks under    finds                       anchor    stores
    290 s       0 s, 300 s     nothing                     290 s     the outcome, and the note "290 s" under 300 s
    310 s       300 s, 600 s   the note                    290 s     nothing: it returns the first outcome
    595 s       300 s, 600 s   the note, now 305 s old     595 s     a new outcome, and the note "595 s" under 600 s

The last attempt comes after the window of the first, so it counts as a new request. In code:

>>> list(note_places_ms(290_000, 290_000)), list(note_places_ms(310_000, 310_000))
([0, 300000], [300000, 600000])
>>> [names_first_attempt(noted_ms=290_000, place_ms=300_000, sent_ms=each) for each in (310_000, 595_000)]
[True, False]

A command that `finds_anchor` reads and writes the notes while it is applied. For other commands the gateway does that
beforehand (router/anchors.py). Both use the same rows, so the attempts of one request may take either way.
See docs/internals/network.md.
"""

from msgspec.structs import replace
from xxhash import xxh3_128_digest

from .dedupe import DEDUPE_WINDOW_MS, MINUTE_MS, DedupeTable
from .encoding import NotApplied, Verdict, decode_outcome, encode_outcome
from .operations import ParsedCommand
from .staged import StagedBatch

UNDER_WAY_MS_MAX = MINUTE_MS
"""How long after it was sent a command can still find its anchor. A note is evicted a minute after it has left the
window, so until then every note that the command would have found when it was sent is still there."""


def note_name(request_id: bytes) -> bytes:
    return b"first/" + xxh3_128_digest(request_id)


def note_places_ms(sent_ms: int, now_ms: int) -> range:
    """The anchors under which an attempt looks for a note, oldest first. A new note goes to the last one.

    There are three if a period has ended since the attempt was sent:

    >>> list(note_places_ms(290_000, 310_000))
    [0, 300000, 600000]
    """
    return range(sent_ms - sent_ms % DEDUPE_WINDOW_MS, now_ms + DEDUPE_WINDOW_MS + 1, DEDUPE_WINDOW_MS)


def names_first_attempt(noted_ms: int, place_ms: int, sent_ms: int) -> bool:
    """Whether a note is that of the first attempt, for an attempt that was sent at `sent_ms`.

    A note that is not older than its place only shows that a gateway has looked there. One that had left the window
    when the attempt was sent belongs to an earlier use of the id.
    """
    return sent_ms - DEDUPE_WINDOW_MS < noted_ms < place_ms


def note_keys(table: DedupeTable, command: ParsedCommand, now_ms: int) -> list[bytes]:
    """The rows that `with_first_anchor` reads for a command that has just been sent."""
    name = note_name(command.request_id)
    return [table.key_of_id(name, place_ms) for place_ms in note_places_ms(now_ms, now_ms)]


def with_first_anchor(
    table: DedupeTable, command: ParsedCommand, now_ms: int, staged: StagedBatch
) -> tuple[ParsedCommand, bytes | None]:
    """Return a command that `finds_anchor` with the anchor of its request, and the key of the note that it lacks.

    This changes nothing: the caller stores the note together with the outcome, by `record_note`. Raises NotApplied and
    Damaged.
    """
    sent_ms = min(command.sent_ms, now_ms)
    if now_ms - sent_ms > UNDER_WAY_MS_MAX:
        raise NotApplied(Verdict.EXPIRED)
    name, free_key = note_name(command.request_id), None
    for place_ms in note_places_ms(sent_ms, now_ms):
        key, note = table.find_note(name, place_ms, command.owner, staged)
        if note is not None and names_first_attempt(noted_ms := decode_outcome(note).log_time_ms, place_ms, sent_ms):
            return replace(command, anchor_ms=max(1, noted_ms), finds_anchor=False), None
        free_key = key if note is None else None
    return replace(command, anchor_ms=max(1, now_ms), finds_anchor=False), free_key


def record_note(table: DedupeTable, key: bytes, owner: bytes | None, now_ms: int, staged: StagedBatch) -> None:
    """Store the row that resolving the note's name would store."""
    table.record(key, encode_outcome(Verdict.ABORTED, now_ms), owner, staged)
