"""Times searches by words, and the writes that keep their index, beside MongoDB's text index and PostgreSQL's GIN."""

import json
import random
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from itertools import accumulate
from statistics import fmean, median
from typing import Any

from ..harness.errors import BenchmarkFailed
from ..harness.tables import rounded, table
from .stores import MongoDbStore, PostgreSqlStore, RingholdStore
from .workload import PAGE, Ticket

VOCABULARY = [f"w{rank:05}" for rank in range(1, 20_001)]
"""All have one length, so Ringhold plans the most common word of a search, and has to find the rarest by itself."""
WORDS_PER_TICKET = 10
SEARCHES = 20
WRITES = 200
RARE_MATCHES = 50
"""A rare word is in about this many tickets."""

type Search = tuple[Sequence[str], int]
"""The words, and the limit or 0."""


def generate_tickets(count: int) -> list[Ticket]:
    """The frequencies of the words follow Zipf's law, so the first is in more than half of the tickets."""
    rng, weights = random.Random(0), list(accumulate(1 / rank for rank in range(1, len(VOCABULARY) + 1)))
    texts = (" ".join(rng.choices(VOCABULARY, cum_weights=weights, k=WORDS_PER_TICKET)) for _ in range(count))
    return [{"created": number, "text": text} for number, text in enumerate(texts)]


class RingholdWords(RingholdStore):
    """Like the other stores, it has an index on the table "words", and none on "plain"."""

    def create(self) -> None:
        self._words = self.tickets.namespace("words/")
        self._words.create_index("by_words", fields=["text:words"])

    def add_many(self, tickets: Sequence[Ticket]) -> None:
        self._words.set_many({f"{each['created']:08}": each for each in tickets})

    def add(self, name: str, ticket: Ticket) -> None:
        self.tickets.set(f"{name}/{ticket['created']:08}", ticket)

    def search(self, words: Sequence[str], limit: int) -> list[Ticket]:
        self.last = self._words.query({"text": {"$words": " ".join(words)}}, limit=limit or None)
        return [each.value for each in self.last]


class MongoDbWords(MongoDbStore):
    def create(self) -> None:
        self._database.words.create_index([("text", "text")], default_language="none")

    def add_many(self, tickets: Sequence[Ticket]) -> None:
        self._database.words.insert_many([{"_id": each["created"], **each} for each in tickets])

    def add(self, name: str, ticket: Ticket) -> None:
        self._database[name].insert_one({"_id": ticket["created"], **ticket})

    def search(self, words: Sequence[str], limit: int) -> list[Ticket]:
        wanted = {"$text": {"$search": " ".join(f'"{each}"' for each in words)}}  # without quotes, any word would do
        return list(self._database.words.find(wanted, {"_id": False}, limit=limit))


class PostgreSqlWords(PostgreSqlStore):
    VECTOR = "to_tsvector('simple', doc->>'text')"

    def create(self) -> None:
        for name in ("words", "plain"):
            self._cursor.execute(f"CREATE TABLE {name} (key int PRIMARY KEY, doc jsonb)")
        self._cursor.execute(f"CREATE INDEX ON words USING gin ({self.VECTOR})")

    def add_many(self, tickets: Sequence[Ticket]) -> None:
        with self._cursor.copy("COPY words FROM STDIN") as copy:
            for each in tickets:
                copy.write_row([each["created"], json.dumps(each)])
        self._cursor.execute("VACUUM ANALYZE")  # it moves the pending entries into the index

    def add(self, name: str, ticket: Ticket) -> None:
        self._cursor.execute(f"INSERT INTO {name} VALUES (%s, %s)", [ticket["created"], json.dumps(ticket)])

    def search(self, words: Sequence[str], limit: int) -> list[Ticket]:
        query = f"SELECT doc FROM words WHERE {self.VECTOR} @@ plainto_tsquery('simple', %s) LIMIT {limit or 'ALL'}"
        return [each for (each,) in self._cursor.execute(query, [" ".join(words)]).fetchall()]


def timed(function: Callable[..., Any], *arguments: Any) -> tuple[float, Any]:
    """The milliseconds of a call, and its result."""
    began = time.perf_counter()
    result = function(*arguments)
    return 1000 * (time.perf_counter() - began), result


def words_table(systems: Mapping[str, Callable[[ExitStack], Any]], size: int) -> str:
    """Each system runs alone. Raises BenchmarkFailed for a wrong result."""
    tickets = generate_tickets(size + WRITES)
    tickets, later = tickets[:size], tickets[size:]
    having: dict[str, set[int]] = defaultdict(set)
    for ticket in tickets:
        for word in ticket["text"].split():
            having[word].add(ticket["created"])
    rare = sorted(having, key=lambda word: (abs(len(having[word]) - RARE_MATCHES), word))[:SEARCHES]
    families: dict[str, list[Search]] = {
        "A rare word": [([each], 0) for each in rare],
        "The most common word and a rare one": [([VOCABULARY[0], each], 0) for each in rare],
        f"First {PAGE} with two common words": [([VOCABULARY[0], each], PAGE) for each in VOCABULARY[1 : 1 + SEARCHES]],
    }
    cells: dict[str, list[str]] = defaultdict(list)
    examined: dict[str, list[int]] = defaultdict(list)
    for system, start in systems.items():
        print(f"{system}, {size:,} tickets", file=sys.stderr, flush=True)
        with ExitStack() as stack:
            store = start(stack)
            store.create()
            load_ms, _ = timed(store.add_many, tickets)
            for title, searches in families.items():
                times = []
                for words, limit in searches:
                    elapsed_ms, found = timed(store.search, words, limit)
                    times.append(elapsed_ms)
                    check(found, set.intersection(*[having[each] for each in words]), limit, f"{system} for {words}")
                    examined[title] += [store.last.examined] if isinstance(store, RingholdWords) else []
                cells[title].append(rounded(median(times)))
            pairs = [[timed(store.add, name, each)[0] for name in ("words", "plain")] for each in later]
            for place, title in enumerate(("Write one ticket", "Write one without the index")):
                cells[title].append(rounded(median(each[place] for each in pairs)))
            cells["Load, per 1,000 tickets"].append(rounded(1000 * load_ms / size))

    def counts(title: str) -> list[str]:
        if title not in families:
            return ["", ""]
        rarest = [min(len(having[each]) for each in words) for words, _ in families[title]]
        return [rounded(fmean(examined[title])), rounded(fmean(rarest))]

    header = [f"{size:,} tickets", *(f"{each}, ms" for each in systems), "Examined", "With the rarest word"]
    return table(header, ([title, *row, *counts(title)] for title, row in cells.items()))


def check(found: Sequence[Ticket], matches: set[int], limit: int, subject: str) -> None:
    numbers = {each["created"] for each in found}
    if not (numbers <= matches and len(found) == len(numbers) == min(len(matches), limit or len(matches))):
        raise BenchmarkFailed(f"a wrong result of {subject}: {len(found)} tickets for {len(matches)} matches")
