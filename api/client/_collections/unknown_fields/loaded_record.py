"""Writes an object over the record that it was loaded from, and keeps the fields, elements and digits that it lacks.

record_matching.py tells which stored part each new one continues, and overlay.py merges their JSON. This module decides
how much of the stored JSON can stay without changing what the model loads, or what its indexes find.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Any

import msgspec

from ..schema.models import ModelField, parsed, unchecked_json
from ..schema.objects import is_same
from .carried_parts import UnknownField, restore_unread
from .doubts import SKIPPED, Doubt, Problem
from .given_objects import GivenObject, History
from .object_snapshots import snapshot_of
from .overlay import Overlay
from .precision import in_type_of
from .record_matching import RecordMatching
from .stored_record import StoredRecord, remove_field, set_field
from .trial_loads import TrialLoads, json_differences
from .written_parts import FieldPath, SourceDocument, WrittenPart


class LoadedRecord:
    """The `stored` text of a record with the object that it loads as. Raises what `load` and `dump` raise.

    `given` are the objects that the application has for this record. The first write is that of the object that it
    means. Any other object that is written afterwards must be what the model loads from that result. The
    `history` of a transaction comes with them, or by itself for a patch.

    Each write lets an `Overlay` merge the three documents. Whether a stored part can stay is found by trial: the result
    is loaded and written again, and compared with what is meant.
    """

    def __init__(
        self,
        *,
        stored: bytes,
        load: Callable[[bytes], Any],
        dump: Callable[[Any], bytes] = unchecked_json,
        given: Sequence[GivenObject] = (),
        history: History | None = None,
    ) -> None:
        self._record = StoredRecord(text=stored, load=load, dump=dump)
        self.value = self._record.value
        self._given = given
        self._meant: WrittenPart | None = None
        self._history = history or (given[0].history if given else History())
        self._patched: set[int] = set()
        self.doubt: Doubt | None = None
        """The first reason why the writes so far may have lost unknown fields."""

    def has_shown(self, name: str, value: Any) -> bool:
        """Whether a load of the record has given this value to a field with this name."""
        loads = [snapshot_of(self.value, set()), *(load for each in self._given for load in each.loads)]
        return any(name in it.members and is_same(it.members[name], value) for load in loads for it in load.walk())

    def note_patched(self, values: Iterable[Any]) -> None:
        """Takes the loaded objects and lists that a patch reaches into, which it copies but does not replace."""
        self._patched.update(map(id, values))

    def forget(self, steps: Sequence[ModelField]) -> None:
        """Drops the stored field at the end of the steps, so that its new value does not get the old spelling."""
        remove_field(self._record.document, steps)

    def store_excluded(self, steps: Sequence[ModelField], text: bytes) -> None:
        """Sets a field that the model reads, but does not write."""
        set_field(self._record.document, steps, parsed(text))

    def rewritten(self, value: Any) -> bytes:
        """The JSON of `value` as the model writes it, with the unknown fields and the digits of the record."""
        return self._text(self._traced(value), self._overlay())

    def migrated(self) -> bytes:
        """Like `rewritten` for the record's own object, but numbers also get the model's JSON types."""
        return self._text(self._traced(self.value), self._overlay(restore=in_type_of))

    def updated(self, value: Any, index_entries: Callable[[bytes], object] = lambda text: None) -> bytes:
        """Like `rewritten`, but a value that has not changed stays as it is stored.

        The model may read it with a loss, as a float does with digits, or an enum with a member of a newer version.
        A field gets the model's form only if the record would otherwise be misread, or have other `index_entries`.
        No index is a reason to overwrite a value with its fallback.
        """
        may_return = self._history.may_return or any(it.may_exceed(self._record.text) for it in self._given)
        if self._record.is_loaded_whole() and not may_return:  # the usual case: loading loses nothing
            return msgspec.json.encode(parsed(self._record.dump(value)))
        new = self._traced(value)
        overlay = self._overlay(spares=lambda path: True)  # first try: keep all
        spared = self._text(new, overlay)
        if not overlay.spared or spared == (result := self._text(new, self._overlay())):
            return spared
        trials = self._trials(result)

        def is_read_as_meant(text: bytes) -> bool:
            """Whether the JSON loads as intended. A validator may misread a mix of old and new fields."""
            return not trials.changes(text) or bool(trials.changes(trials.expected))  # or the model's own form drifts

        # The baseline is the model's own form, with the stored values that it read as fallbacks if those load alike.
        respelled = self._text(new, self._overlay(keeps_replaced=True))
        if keeps_replaced := respelled == result or is_read_as_meant(respelled):
            result = respelled
        entries = index_entries(result)

        def is_faithful(text: bytes) -> bool:
            """Whether the JSON also has the intended index entries, on which queries and unique indexes rely."""
            return index_entries(text) == entries and is_read_as_meant(text)

        if is_faithful(spared):
            return spared
        harmless: set[FieldPath] = set()  # grows by each field that can keep its stored form
        for path in sorted(overlay.spared):
            spares = {*harmless, path}.__contains__
            trial = self._overlay(spares=spares, keeps_replaced=keeps_replaced)
            if is_faithful(text := self._text(new, trial)):
                harmless.add(path)
                result = text
        return result

    def _traced(self, value: Any) -> WrittenPart:
        """Returns the parts of a new object, each with the loaded part that it continues."""
        new = WrittenPart(document=parsed(self._record.dump(value)), value=value)
        if self._meant is None:
            matching = RecordMatching(record=self._record, given=self._given, history=self._history)
            self.doubt = matching.match(new, self._patched)
            self._meant = new
        elif new.document == self._meant.document:
            return self._meant
        else:  # the model has converted, sorted or pruned something
            SourceDocument(self._meant.document, self._record.load).carry_origins(self._meant, new)
        return new

    def _text(self, new: WrittenPart, overlay: Overlay) -> bytes:
        document = overlay.merged(new)
        text = msgspec.json.encode(document)
        if not overlay.carried or not self._trials(msgspec.json.encode(new.document)).changes(text):
            return text
        for each in overlay.carried:
            each.remove()
        if untried := restore_unread(document, overlay.carried, self._trials(msgspec.json.encode(document))):
            names = {it.name if isinstance(it, UnknownField) and it.owner.has_fields else SKIPPED for it in untried}
            self.doubt = self.doubt or Doubt(".".join(untried[0].owner.path), Problem.UNTRIED, frozenset(names))
        return msgspec.json.encode(document)

    def _overlay(self, **options: Any) -> Overlay:
        return Overlay(patched=self._patched, **options)

    def _trials(self, text: bytes) -> TrialLoads:
        return TrialLoads(text=text, read=self._record.read, compare=json_differences)
