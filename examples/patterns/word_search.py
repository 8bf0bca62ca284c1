"""Full-text search, ranked with BM25, on an index of terms. See docs/guide/recipes.md."""

import math
import unicodedata
from collections import Counter, defaultdict
from typing import Any, ClassVar

from pydantic import BaseModel, computed_field

from ringhold import Client, Index, Record

K1, B = 1.2, 0.75


def words(text: str) -> list[str]:
    folded = unicodedata.normalize("NFKC", text).casefold().replace("\ufe0f", " ")  # it follows many emoji
    return "".join(char if unicodedata.category(char)[0] in "LMN" else " " for char in folded).split()


class Article(BaseModel):
    __indexes__: ClassVar = (Index("article_terms", "terms"), Index("article_lengths", "length"))

    text: str

    @computed_field
    def length(self) -> int:
        return len(words(self.text))

    @computed_field
    def terms(self) -> list[str]:
        found = words(self.text)
        return [f"{term} {count} {len(found)}" for term, count in Counter(found).items()]


def search(client: Client, query: str, limit: int = 10) -> list[tuple[Record[Article], float]]:
    articles = client.collection(Article, prefix="article/")
    lengths: dict[Any, int] = dict(articles.count_by_value("article_lengths"))
    total = sum(lengths.values())
    total_length = sum(length * count for length, count in lengths.items())
    if not total_length:
        return []
    scores: dict[bytes, float] = defaultdict(float)
    for term in sorted(set(words(query))):
        matches = client.find("article_terms", prefix=f"{term} ", with_records=False)
        entries = {articles.key_of(match.key): match.index_value for match in matches}
        idf = math.log(1 + (max(total - len(entries), 0) + 0.5) / (len(entries) + 0.5))
        for key, entry in entries.items():
            count, length = map(int, entry.split()[1:])
            scores[key] += idf * count * (K1 + 1) / (count + K1 * (1 - B + B * length * total / total_length))
    best = sorted(scores, key=lambda key: (-scores[key], key))[:limit]
    return [(record, scores[record.key]) for record in articles.get_many(best) if record]


with Client() as client:
    articles = client.collection(Article, prefix="article/")
    articles.ensure_indexes()
    articles.set("1", Article(text="Green tea"))
    articles.set("2", Article(text="Tea cake"))
    print([record.key for record, _ in search(client, "cake, TEA")])  # [b'2', b'1']
