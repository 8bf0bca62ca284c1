# Written by `make client` from _async/deprecated.py: change that module instead.
"""The old methods of a collection, which is loaded on first use. See docs/reference/deprecated.md."""

from typing import Any

from ..._internal.arguments import NoDefault, check_int
from ..._internal.deprecated import PAGING, add_keywords, add_method, add_methods
from .._models.model_indexes import RecordPage


def page(
    self: Any, name: str, value: Any = NoDefault.NO_DEFAULT, *, limit: int = 100, **options: Any
) -> RecordPage[Any]:
    results = self.find(name, value, limit=check_int("limit", limit), **options)
    records = []
    while (fetched := results._next_page()) is not None:
        records += fetched
    return RecordPage(records, results.next_page_token)


def add_to_collection(kind: type) -> None:
    add_methods(kind, put="set")
    add_method(kind, "page", page, PAGING)
    add_keywords(kind, "get_many", consistent="atomic")
