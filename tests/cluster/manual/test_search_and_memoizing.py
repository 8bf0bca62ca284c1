"""The guides' programs for ranked search and for cachetools, run as printed."""

import math
import re
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import date
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from cachetools import cached

from ringhold import Client, Codec, Reason, RingholdError, Set

pytestmark = pytest.mark.long

ROOT = Path(__file__).resolve().parents[3]
TEXTS = {
    "short": "tea",
    "twin": "tea",
    "repeated": "tea tea tea cake",
    "long": "tea " + "with milk " * 20,
    "longer term": "teapot team tea2 1",
    "empty": "",
    "accents": "café cafe 茶 чай",
    "hindi": "किताब",
    "same consonants": "कुतुब",
}
"""They are lowercase and separated by spaces, so the reference needs no tokenizer."""
QUERIES = ("tea", "te", "teapot", "tea cake milk", "tea tea cake", "1", "café", "茶 чай", "किताब", "unknown", "")


def printed(containing: str) -> str:
    """The one Python block of the guides that contains a string."""
    markdown = "".join(page.read_text() for page in (ROOT / "docs" / "guide").glob("*.md"))
    blocks = re.findall(r"^```python\n(.*?)^```", markdown, re.DOTALL | re.MULTILINE)
    (program,) = [block for block in blocks if containing in block]
    return program


def run_program(program: str, client: Client) -> SimpleNamespace:
    """Runs a program, deletes its records, and returns its globals."""
    names: dict[str, Any] = {}
    exec(program, names)
    client.delete_range(whole_cluster=True)
    return SimpleNamespace(**names)


@pytest.fixture
def client(ringhold_client: Client) -> Client:
    """The fixture also redirects the programs' `Client()` to the test's node."""
    return ringhold_client


@pytest.fixture
def recipe(client: Client) -> SimpleNamespace:
    """The globals of the search program that the guide describes."""
    return run_program((ROOT / "examples" / "patterns" / "word_search.py").read_text(), client)


@pytest.fixture
def articles(client: Client, recipe: SimpleNamespace) -> Any:
    return client.collection(recipe.Article, prefix="article/")


def bm25(texts: dict[str, str], query: str) -> list[tuple[str, float]]:
    """The textbook formula with k1 = 1.2 and b = 0.75, best first."""
    documents = {key: text.split() for key, text in texts.items()}
    average = sum(map(len, documents.values())) / len(documents)
    scores: dict[str, float] = {}
    for term in sorted(set(query.split())):
        having = {key: words for key, words in documents.items() if term in words}
        idf = math.log((len(documents) + 1) / (len(having) + 0.5))
        for key, words in having.items():
            count = words.count(term)
            scores[key] = scores.get(key, 0) + idf * count * 2.2 / (count + 1.2 * (0.25 + 0.75 * len(words) / average))
    return sorted(scores.items(), key=lambda item: (-item[1], item[0]))


def assert_ranks_like_bm25(client: Client, recipe: SimpleNamespace, texts: dict[str, str], *queries: str) -> None:
    for query in queries:
        found = [(each.key.decode(), each.value.text, score) for each, score in recipe.search(client, query, 1000)]
        assert found == [(key, texts[key], pytest.approx(score)) for key, score in bm25(texts, query)], query


@pytest.mark.exhaustive
def test_search_ranks_like_bm25(client: Client, recipe: SimpleNamespace, articles: Any) -> None:
    """The order and the scores are those of the formula, also after sets, patches and deletes."""
    assert recipe.search(client, "tea") == []
    texts = dict(TEXTS)
    for key, text in texts.items():
        articles.set(key, recipe.Article(text=text))
    assert_ranks_like_bm25(client, recipe, texts, *QUERIES)
    assert [each.key for each, _ in recipe.search(client, "tea", limit=2)] == [b"repeated", b"short"]

    texts |= {"short": "cake cake", "empty": "milk tea"}
    articles.set("short", recipe.Article(text=texts["short"]))
    articles.patch("empty", {"text": texts["empty"]})
    del texts["repeated"]
    articles.delete("repeated")
    assert_ranks_like_bm25(client, recipe, texts, *QUERIES)


def test_search_reads_every_page(client: Client, recipe: SimpleNamespace, articles: Any) -> None:
    """A term may have more entries than the first page of `find` holds."""
    texts = {str(number): "tea " * (1 + number % 3) + "cake " * number for number in range(210)}
    articles.batch([Set(key, recipe.Article(text=text)) for key, text in texts.items()])
    assert_ranks_like_bm25(client, recipe, texts, "tea")


def test_search_normalizes(client: Client, recipe: SimpleNamespace, articles: Any) -> None:
    """Case, punctuation and the encoding of an accent do not matter, in the text or in the query."""
    articles.set("1", recipe.Article(text="Straße, CAFE\u0301!"))
    assert [len(recipe.search(client, query)) for query in ("STRASSE", "(café)", "cafe", " ?! ")] == [1, 1, 0, 0]
    articles.set("2", recipe.Article(text="love \u2764\ufe0fcoffee"))
    assert [len(recipe.search(client, query)) for query in ("coffee", "\u2714\ufe0f")] == [1, 0]


def test_search_without_its_indexes_fails(client: Client, recipe: SimpleNamespace, articles: Any) -> None:
    """It must not seem that nothing matches."""
    articles.set("1", recipe.Article(text="tea"))
    client.drop_index("article_lengths")
    with pytest.raises(RingholdError, match="ensure_indexes"):
        recipe.search(client, "tea")


def test_oversized_texts_are_refused(client: Client, recipe: SimpleNamespace, articles: Any) -> None:
    """A text is indexed completely, or its write fails and the previous text stays."""
    largest = " ".join(f"w{number}" for number in range(1000))
    articles.set("1", recipe.Article(text=largest))
    for text in (f"{largest} more", "more " + "x" * 1024):
        with pytest.raises(RingholdError) as refused:
            articles.set("1", recipe.Article(text=text))
        assert refused.value.reason == Reason.RECORD_NOT_INDEXABLE
    assert_ranks_like_bm25(client, recipe, {"1": largest}, "w0 w999", "more")


def test_migrate_indexes_imported_texts(client: Client, recipe: SimpleNamespace, articles: Any) -> None:
    """Records that were written without the collection are found after `migrate`."""
    client.set("article/1", '{"text": "green tea"}')
    articles.migrate()
    assert_ranks_like_bm25(client, recipe, {"1": "green tea"}, "tea")


@pytest.fixture
def memoize(client: Client) -> Callable[..., Any]:
    """Makes a decorator with the guide's mapping and key function."""
    guide = run_program(printed("import cached"), client)

    def decorator(codec: Codec[Any] = guide.price.cache.view.codec, **options: Any) -> Any:
        cache = guide.Expiring(client.namespace("price/").with_codec(codec))
        return cached(cache, key=guide.price.cache_key, **options)

    return decorator


@pytest.mark.parametrize("guard", [None, "lock", "condition"])
def test_results_are_cached_with_a_ttl(client: Client, memoize: Callable[..., Any], guard: str | None) -> None:
    """Each of the ways in which cachetools stores a result sets the TTL. None is a result, and an exception is not."""
    calls = []

    @memoize(**({guard: threading.Condition()} if guard else {}))
    def price(item: str) -> int | None:
        calls.append(item)
        return {"tea": 3, "cake": None}[item]

    for _ in range(2):
        assert [price("tea"), price(item="tea"), price("cake")] == [3, 3, None]
        with pytest.raises(KeyError, match="salad"):
            price("salad")
    assert calls == ["tea", "cake", "salad", "salad"]
    assert [0 < record.ttl_s <= 600 for record in client.scan(prefix="price/")] == [True, True]


def test_a_hit_has_the_type_of_the_codec(memoize: Callable[..., Any]) -> None:
    """JSON has neither tuples nor dates, but a typed codec restores them."""
    result = (date(2026, 1, 31), 3)
    function = memoize(Codec.json(tuple[date, int]))(lambda item: result)
    assert [function("tea"), function("tea")] == [result, result]


def test_concurrent_callers_both_compute(client: Client, memoize: Callable[..., Any]) -> None:
    """Each gets its own result, and one of the results is kept."""
    both = threading.Barrier(2, timeout=30)
    function = memoize()(lambda item: both.wait())
    with ThreadPoolExecutor(2) as pool:
        assert sorted(pool.map(function, ["tea", "tea"])) == [0, 1]
    assert function("tea") == int(client.get("price/tea").value)


def test_the_default_key_is_refused(client: Client) -> None:
    """It is a tuple, and a mapping's keys are strings."""
    with pytest.raises(TypeError, match="key must be a str"):
        cached(client.mapping("price/", "json"))(abs)(1)
