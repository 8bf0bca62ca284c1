"""Tells how queries spell the fields of an imported table. The import's own options take the names as they are."""

import json
from collections.abc import Mapping
from typing import Any

from ...core.language.values.paths import NAME, Path, escaped_name, path_text
from ...core.text.listing import listed
from .rows import ImportWarnings, quoted_names

ROWS_EXAMINED_MAX = 100
SPELLINGS_SHOWN_MAX = 5
DEPTH_MAX = 4


class FieldSpellings:
    """Collects the names that a path can't have as they are, from the first rows of one file."""

    def __init__(self) -> None:
        self._escaped: dict[str, None] = {}
        self._unreachable: dict[str, None] = {}

    def examine(self, fields: Mapping[str, Any], parent: Path = ()) -> None:
        for name, content in fields.items():
            if not name:
                continue
            if "\\" in name or not NAME.fullmatch(escaped_name(name)):
                self._unreachable[name] = None
                continue
            path = (*parent, name)
            if name.startswith("$") and not parent:  # a filter would take it for an operator
                self._escaped["\\" + escaped_name(name).removeprefix("\\")] = None
            elif escaped_name(name) != name:
                self._escaped[path_text(path)] = None
            for each in content[:1] if isinstance(content, list) else [content]:
                if isinstance(each, dict) and len(path) < DEPTH_MAX:
                    self.examine(each, path)

    def report(self, warnings: ImportWarnings) -> None:
        if paths := list(self._escaped):
            warnings.note(
                f"in queries and declared indexes, write {listed(paths, SPELLINGS_SHOWN_MAX)}; "
                f"JSON doubles the backslash, as in {{{json.dumps(paths[0], ensure_ascii=False)}: …}}"
            )
        if names := list(self._unreachable):
            warnings.note(
                f"queries and declared indexes can't name {quoted_names(names)}: to use such a field, "
                "remove the quotes, backslashes and control characters from its name"
            )
