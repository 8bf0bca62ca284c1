"""Applies the rule for unknown fields across the records of a transaction.

An object that was handed out for one record takes its unknown fields along to any other. An ID or equal values count
only within a record, because line 1 of one order is not line 1 of the next. What has left a record is compared with
what has come to the others once the function has returned, so the order of its writes does not matter.
"""

import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

from msgspec.json import encode

from ringhold.core.language.documents.json_values import encode_json

from ..._core.value_codecs import CODECS, Codec, writer_of
from ..schema.models import parsed, unfit
from ..unknown_fields.doubts import Departure, Problem, doubt_about
from ..unknown_fields.given_objects import GivenObject, History, LoadedNumber
from ..unknown_fields.object_snapshots import Snapshot
from ..unknown_fields.record_matching import RecordMatching
from ..unknown_fields.stored_digits import match_numbers
from ..unknown_fields.stored_record import StoredRecord
from ..unknown_fields.trial_loads import LOADING_ERRORS
from ..unknown_fields.written_parts import WrittenPart


class Source(NamedTuple):
    """The `record` of a `key` as it was handed out."""

    key: bytes
    record: StoredRecord
    matching: RecordMatching


class MovedObjects:
    """The objects that one run of a transaction function has received, and the histories of the records it writes."""

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._reads: defaultdict[bytes, list[tuple[GivenObject, Codec[Any]]]] = defaultdict(list)
        self._unexamined: list[tuple[bytes, GivenObject, Codec[Any]]] = []
        self._keeping: set[bytes] = set()
        """The keys of the records that have more than their objects show. Without one, there is nothing to do."""
        self._unindexed: list[Source] = []
        self._sources: dict[int, Source] = {}
        """By the `id` of each object that was handed out."""
        self._numbers: dict[int, tuple[bytes, LoadedNumber]] = {}
        self._histories: dict[bytes, tuple[History, Codec[Any]]] = {}
        self._deleted: set[bytes] = set()

    def note_read(self, key: bytes, given: GivenObject, codec: Codec[Any]) -> None:
        with self._lock:
            self._reads[key].append((given, codec))
            self._unexamined.append((key, given, codec))

    def note_deleted(self, key: bytes) -> None:
        with self._lock:
            self._histories.pop(key, None)
            self._deleted.add(key)

    def given_for(self, key: bytes, given: Sequence[GivenObject], codec: Codec[Any]) -> list[GivenObject]:
        """The `given` objects of a record that is about to be written, with a history that knows the other records."""
        with self._lock:
            self._deleted.discard(key)  # a delete followed by a set replaces the record on purpose
            if writer_of(codec) is None and codec != CODECS["json"]:
                return []
            if self._has_others_to_keep(key):
                given = given or [GivenObject(b"", Snapshot(object(), {}, {}), [], History())]
                given[0].history.match_moved = partial(self._match, key)
            if given:
                self._histories[key] = given[0].history, codec
            return list(given)

    def note_created(self, value: Any, given: GivenObject, codec: Codec[Any]) -> None:
        """Enters the parts of a new record in its history. Only those of other records continue anything."""
        history = given.history
        if history.match_moved and (writer := writer_of(codec)):
            history.match_moved(new := WrittenPart(document=parsed(writer.dump(value)), value=value))
            history.arrivals += [each for each in new.containers() if each.origin is None]

    def _has_others_to_keep(self, key: bytes) -> bool:
        if len(self._reads) <= (key in self._reads):  # the usual transaction of one record costs no further load
            return False
        while self._unexamined:
            read_key, given, codec = self._unexamined.pop()
            if record := record_of(given, codec):
                matching = RecordMatching(record=record, given=[given], history=History())
                self._unindexed.append(Source(read_key, record, matching))
                if not record.is_loaded_whole():
                    self._keeping.add(read_key)
        return len(self._keeping) > (key in self._keeping)

    def _match(self, key: bytes, new: WrittenPart, is_own: Callable[[WrittenPart], bool] = lambda _: False) -> None:
        """Sets the origins of the objects and numbers that come from the records of other keys."""
        with self._lock:
            while self._unindexed:
                source = self._unindexed.pop()
                self._sources |= dict.fromkeys(source.matching.handed_out_ids(), source)
                if source.matching.has_handed_out_numbers():  # tracing them costs as much as a write of the record
                    self._numbers |= {at: (source.key, each) for at, each in source.matching.numbers.items()}
            containers = new.containers()
            for part in reversed(containers):  # the inner ones first, which may come from a third record
                found = self._sources.get(id(part.value))
                if found and found.key != key and not is_own(part):
                    found.matching.match_very_object(part)
            ids = [id(each.value) for part in containers for each in part.parts.values()] if self._numbers else []
            numbers = {at: self._numbers[at] for at in ids if at in self._numbers}
            match_numbers(new, {at: each for at, (read_key, each) in numbers.items() if read_key != key})

    def check(self) -> None:
        """Raises ModelMismatch if a record has lost an object with unknown fields, and another may have its copy."""
        strict = [
            (key, history, model) for key, (history, codec) in self._histories.items() if (model := model_of(codec))
        ]
        arrivals = [(each, model) for _, history, model in strict for each in history.arrivals]
        if not arrivals or not self._keeping:
            return
        moved = Counter(encode(each.stored) for history, _ in self._histories.values() for each in history.moved_in)
        lost: defaultdict[Any, dict[bytes, list[Departure]]] = defaultdict(lambda: defaultdict(list))
        for key, model, departure in self._departures(strict):
            moved[text := encode(departure.part.stored)] -= 1
            if moved[text] < 0:
                lost[model][key].append(departure)
        for model, by_key in lost.items():
            # A dictionary or a list is known only by its field, which means nothing in another model.
            rivals = [each for each, its_model in arrivals if each.has_fields or its_model == model]
            if doubt_about([each for departures in by_key.values() for each in departures], rivals) is None:
                continue
            for key, departures in by_key.items():
                if doubt := doubt_about(departures, rivals):
                    raise unfit(model, doubt.field, doubt._replace(problem=Problem.MOVED).text(key))

    def _departures(self, written: Sequence[tuple[bytes, History, Any]]) -> Iterator[tuple[bytes, Any, Departure]]:
        """What has left the records that were handed out, each after its key and its model."""
        for key, history, model in written:
            if key in self._reads:
                yield from ((key, model, each) for each in history.departures)
        for key in sorted(self._deleted & self._keeping):
            typed = ((given, codec) for given, codec in self._reads[key] if model_of(codec))
            if (read := next(typed, None)) and (record := record_of(*read)):
                parts = filter(WrittenPart.unknown_places, record.root.containers())
                yield from ((key, model_of(read[1]), Departure(each, record)) for each in parts)


def model_of(codec: Codec[Any]) -> Any:
    """The model of a codec that refuses losses. None for any other codec."""
    writer = writer_of(codec)
    return writer.model if writer and not writer.allows_loss else None


def record_of(given: GivenObject, codec: Codec[Any]) -> StoredRecord | None:
    """Loads a record again. None if the model can't write it, and then no write could keep a part of it."""
    writer = writer_of(codec)
    with suppress(*LOADING_ERRORS, RecursionError):
        return StoredRecord(text=given.stored, load=codec.decode, dump=writer.dump if writer else encode_json)
    return None
