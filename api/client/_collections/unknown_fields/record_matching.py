"""Matches a new object with its record, also across the earlier writes of a transaction.

Usually one `Matching` of the whole record does it. But a transaction can take an object out of the record with one
`set` or `patch`, and put it back with a later `set`. By then, the record no longer has its unknown fields, so the
object is matched with the record as it was when the object left. If a later write adds a copy instead, that is the same
doubt as in a single write.
"""

from collections.abc import Container, Iterator, Sequence
from functools import cached_property, partial

from msgspec.json import encode

from .doubts import Departure, Doubt, doubt_about
from .given_objects import GivenObject, History, LoadedNumber
from .handed_out import ROUNDED_TYPES, HandedOut
from .part_origins import Contents, Matching
from .stored_digits import doubt_about_digits, loaded_numbers, match_numbers
from .stored_record import StoredRecord
from .written_parts import WrittenPart


class RecordMatching:
    """Finds origins in one state of a `record`, for which the application was `given` some objects."""

    def __init__(self, *, record: StoredRecord, given: Sequence[GivenObject], history: History) -> None:
        self._record = record
        self._given = given
        self._history = history

    def match(self, new: WrittenPart, patched: Container[int]) -> Doubt | None:
        """Sets the origins in the object that the application means, and returns what remains in doubt."""
        history = self._history
        if history.match_moved:
            history.match_moved(new, self._is_own)
        moved_in = {each.origin for each in new.containers() if each.origin} if history.match_moved else set()
        self._match_returned(new)
        matching = Matching(handed_out=self._handed_out, contents=self._contents, patched=patched)
        unpatched = self._before_patches()
        if unpatched or history.departures or history.match_moved:
            matching.match_all(self._record.root, new)
        else:
            matching.match_record(self._record.root, new)
        for each in unpatched:
            history.numbers |= each.numbers
            for part in new.containers():  # an object that a patch has removed, and that this write puts back
                if part.origin is None:
                    each.match_very_object(part)
        for part in matching.removed:
            match_if_put_back = partial(self._match_again, part, earlier=matching)
            history.removed |= dict.fromkeys(self._handed_out.ids_of(part), match_if_put_back)
        if (doubt := self._doubt(new, matching)) is None:
            history.moved_in |= moved_in
        matching.restore_digits()
        history.numbers |= self.numbers
        matched = match_numbers(new, history.numbers)
        if doubt is None and self.numbers:
            return doubt_about_digits(self._record.root, new, matched, set(matching.added))
        return doubt

    def match_very_object(self, part: WrittenPart) -> None:
        """Matches a part with this state of the record if it is an object that was handed out for it."""
        if len(originals := self._handed_out.originals(part)) == 1:
            self._match_again(originals[0], part)

    def handed_out_ids(self) -> Iterator[int]:
        return (id(each.value) for given in self._given for each in given.snapshot.walk())

    def has_handed_out_numbers(self) -> bool:
        parts = (each for given in self._given for each in given.snapshot.walk())
        return any(isinstance(each, ROUNDED_TYPES) for part in parts for each in part.members.values())

    @cached_property
    def numbers(self) -> dict[int, LoadedNumber]:
        return loaded_numbers(self._record.root, self._handed_out)

    def _is_own(self, part: WrittenPart) -> bool:
        return id(part.value) in self._history.removed or bool(self._handed_out.originals(part))

    def _doubt(self, new: WrittenPart, matching: Matching) -> Doubt | None:
        """Judges this write together with the earlier ones. It enters the history unless it is in doubt."""
        history = self._history
        departures = [Departure(each, self._record) for each in matching.removed if each.unknown_places()]
        if history.departures:
            departures += self._still_away(new)
        arrivals = [*history.arrivals, *(each for each in matching.added if each.origin is None)]
        if (doubt := doubt_about(departures, arrivals)) is None:
            history.departures, history.arrivals = departures, arrivals
        return doubt

    def _still_away(self, new: WrittenPart) -> list[Departure]:
        """The earlier departures, without the objects that this write puts back."""
        origins = [each.origin for each in new.containers() if each.origin and not each.origin.is_stored_as_written]
        present = {encode(each.stored) for each in origins}
        return [each for each in self._history.departures if encode(each.part.stored) not in present]

    @cached_property
    def _handed_out(self) -> HandedOut:
        return HandedOut(stored=self._record.text, old=self._record.root, given=self._given)

    @cached_property
    def _contents(self) -> Contents:
        return Contents(self._record.generated_fields)

    # The objects that have left the record in an earlier write of the transaction

    def _match_returned(self, new: WrittenPart) -> None:
        """Matches the objects that an earlier `set` has removed, with the record of that time."""
        removed = self._history.removed
        for part in reversed(new.containers()) if removed else ():
            if id(part.value) in removed and not self._handed_out.originals(part):
                removed[id(part.value)](part)

    def _before_patches(self) -> list["RecordMatching"]:
        """The states in which the application has received the record before a patch, if they had something to keep."""
        now, states = self._record, []
        for each in self._given:
            if type(each.snapshot.value) is type(now.value) and each.stored != now.text:
                earlier = StoredRecord(text=each.stored, load=now.load, dump=now.dump)
                if not earlier.is_loaded_whole():
                    states.append(RecordMatching(record=earlier, given=[each], history=self._history))
        return states

    def _match_again(self, old: WrittenPart, new: WrittenPart, earlier: Matching | None = None) -> None:
        """Matches an object that has left this record, for the write that puts it back.

        `earlier` is the matching of the write that removed it. Its inner objects may have stayed in the record.
        """
        matching = Matching(handed_out=self._handed_out, contents=self._contents)
        if earlier is not None:
            matching.exclude_continued(old, earlier)
        matching.match_all(old, new)
