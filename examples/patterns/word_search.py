"""Ranks the results of a search by words with BM25. See docs/guide/recipes.md."""

import math
import re
from dataclasses import dataclass
from statistics import fmean

from ringhold import Client, Index, Record

K1, B = 1.2, 0.75


@dataclass
class Article:
    __indexes__ = (Index("article_words", "text:words"),)

    text: str


def words(text: str) -> list[str]:
    """It only affects the order, so it need not agree with the nodes in every case."""
    return re.findall(r"[^\W_]+", text.casefold())


def search(client: Client, query: str, limit: int = 10) -> list[tuple[Record[Article], float]]:
    articles = client.collection(Article, prefix="article/")
    matches = [(each, words(each.value.text)) for each in articles.query({"text": {"$words": query}})]
    if not matches:
        return []
    total, average = articles.count(), fmean(len(found) for _, found in matches) or 1
    having = {term: articles.query({"text": {"$words": term}}).count() for term in set(words(query))}

    def score(found: list[str]) -> float:
        damping = K1 * (1 - B + B * len(found) / average)
        return sum(
            math.log((total + 1) / (count + 0.5)) * found.count(term) * (K1 + 1) / (found.count(term) + damping)
            for term, count in having.items()
        )

    return sorted(((record, score(found)) for record, found in matches), key=lambda each: -each[1])[:limit]


with Client() as client:
    articles = client.collection(Article, prefix="article/")
    articles.ensure_indexes()
    articles.set("1", Article(text="Green tea with lemon cake"))
    articles.set("2", Article(text="Tea cake"))
    print([record.key for record, _ in search(client, "cake, TEA")])  # [b'2', b'1']
