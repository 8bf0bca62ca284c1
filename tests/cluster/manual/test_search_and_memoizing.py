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

from ringhold import Client, Codec

pytestmark = pytest.mark.long

ROOT = Path(__file__).resolve().parents[3]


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


def test_search_ranks_like_bm25(client: Client, recipe: SimpleNamespace, articles: Any) -> None:
    """Frequent words and short texts come first, and only texts with all the words are found."""
    texts = {"short": "Tea", "repeated": "tea tea tea cake", "long": "tea, with milk and cake", "other": "teapot"}
    articles.set_many({key: recipe.Article(text=text) for key, text in texts.items()})
    found = recipe.search(client, "tea")
    assert [each.key for each, _ in found] == [b"repeated", b"short", b"long"]
    assert found[1][1] == pytest.approx(math.log(5 / 3.5) * 2.2 / (1 + 1.2 * (0.25 + 0.75 * 0.3)))
    assert [each.key for each, _ in recipe.search(client, "cake tea", limit=1)] == [b"repeated"]
    assert recipe.search(client, "tea unknown") == []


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
