"""Keyword search through an index on a list of words. See docs/guide/patterns.md."""

import re
from typing import ClassVar

from pydantic import BaseModel, computed_field

from ringhold import Client, Index


def words_of(text: str) -> list[str]:
    return sorted({word[:40] for word in re.findall(r"\w+", text.casefold())})


class Dish(BaseModel):
    __indexes__: ClassVar = (Index("dishes_by_word", "words"),)

    title: str
    stars: int

    @computed_field  # type: ignore[prop-decorator]
    @property
    def words(self) -> list[str]:
        return words_of(self.title)


with Client() as client:
    dishes = client.collection(Dish, prefix="dish/", key_type=int)
    dishes.ensure_indexes()
    dishes.set(1, Dish(title="Green tea cake", stars=3))
    dishes.set(2, Dish(title="Cake with black tea", stars=5))
    dishes.set(3, Dish(title="Green salad", stars=4))

    found = dishes.query({"words": {"$all": words_of("TEA, cake")}}, order_by="-stars")
    print([each.key for each in found])  # [2, 1]
    print([each.key for each in dishes.query({"words": {"$prefix": "sal"}})])  # [3]
    print([each.key for each in dishes.query({"words": "green", "title": {"$regex": "cake$"}})])  # [1]
