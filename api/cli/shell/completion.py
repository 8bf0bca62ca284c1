"""Completes commands and options from the parser of the command line, and keys and index names from the cluster."""

import os
from collections.abc import Iterable, Iterator, Mapping
from threading import Thread
from typing import Any
from warnings import catch_warnings

from prompt_toolkit.completion import CompleteEvent, Completer, Completion, PathCompleter
from prompt_toolkit.document import Document

from ringhold.core.language.indexes.conversions import Conversion

from ...client import Client
from ...client._blocking.paging import names_with_entries
from ...client._blocking.sender import sender_of
from ...errors import RingholdError
from ...views.errors import CommandFailed
from ...views.words import quoted_word, split_last_word
from ..commands.transactions import verbs
from ..options import CONNECTION_OPTIONS
from ..parsers import has_output, split_arguments
from ..transaction_format import SECTIONS
from .entries import command_words, named_command, open_section, shell_commands

KEYS_MAX = 100
"""Keys that are offered at once."""

KEY_RANGE_OPTIONS = ("--prefix", "--from", "--to")
COMPARISON_STARTS = ('value("', 'version("', 'number("', 'field("')


class ClusterNames:
    """The keys and index names of the cluster. After an error, or `wait_s` without an answer, nothing is offered."""

    def __init__(self, client: Client, wait_s: float) -> None:
        self._client = client
        self._wait_s = wait_s
        self._indexes: list[str] = []
        self._listing: Thread | None = None

    def keys(self, prefix: bytes) -> list[bytes]:
        """The first keys with a prefix. If there are more, the last one follows, so that the common start is right."""
        try:
            with catch_warnings(action="ignore"):  # a half-typed prefix is not a mistake
                keys = list(self._client.scan(prefix=prefix, keys_only=True, limit=KEYS_MAX, timeout=self._wait_s))
            if len(keys) == KEYS_MAX:
                keys += self._client.scan(prefix=prefix, keys_only=True, limit=1, descending=True, timeout=self._wait_s)
        except RingholdError:
            return []
        return list(dict.fromkeys(keys))

    def indexes(self) -> list[str]:
        """The indexes with entries. Nodes count all entries; if that exceeds `wait_s`, a later call gets them."""
        if self._listing is None or not self._listing.is_alive():
            self._listing = Thread(target=self._list_indexes, name="ringhold-indexes", daemon=True)
            self._listing.start()
        self._listing.join(self._wait_s)
        return self._indexes

    def declared_indexes(self) -> list[str]:
        """The names of the declared indexes, including those without entries."""
        try:
            return [each.name for each in self._client.list_indexes(timeout=self._wait_s)]
        except RingholdError:
            return []

    def _list_indexes(self) -> None:
        try:
            self._indexes = names_with_entries(sender_of(self._client))
        except RingholdError, ValueError:  # ValueError: the shell has ended and closed the client
            self._indexes = []


class ShellCompleter(Completer):
    """Completes the word at the cursor. `parser` knows all commands."""

    def __init__(self, parser: Any, names: ClusterNames) -> None:
        self._parser = parser
        self._names = names

    def get_completions(self, document: Document, complete_event: CompleteEvent) -> Iterator[Completion]:
        *earlier, line = document.text_before_cursor.split("\n")
        section = open_section(self._parser, earlier)
        try:
            before, typed = split_last_word(line)
            words = command_words(before)
        except CommandFailed:
            return
        start = len(before) - len(line)
        if section == SECTIONS[0]:
            yield from (Completion(text, start) for text in COMPARISON_STARTS if not words and text.startswith(typed))
            return
        usages = {name: verb.usage for name, verb in verbs().items()}
        candidates = usages if section and not words else self._candidates(words, typed)
        for text, summary in candidates.items():
            if os.fsencode(text).startswith(os.fsencode(typed)):
                yield Completion(quoted_word(os.fsencode(text)), start, display_meta=summary or None)

    def _candidates(self, words: list[str], typed: str) -> Mapping[str, str]:
        """The words that may follow, each with its description, if it has one."""
        names, command, after_name = named_command(self._parser, words[1:] if words[:1] == ["help"] else words)
        split = split_arguments(command, after_name)
        if split.missing:
            parameter, position = split.last_option, split.last_option.nargs - split.missing
        elif typed.startswith("-") and "--" not in after_name:
            options = [each for each in command.params if each.param_type_name == "option"]
            return {name: each.help for each in options if each.name not in CONNECTION_OPTIONS for name in each.opts}
        elif hasattr(command, "commands"):
            if split.positional:
                return {}
            if not names:
                return shell_commands(command)
            return {name: each.get_short_help_str() for name, each in command.commands.items()}
        else:
            arguments = [each for each in command.params if each.param_type_name == "argument"]
            repeated = [each for each in arguments if each.nargs < 0]
            parameter, position = next(iter(arguments[len(split.positional) :] or repeated), None), 0
        if parameter is None or position:  # only the first value of an option is completed
            return {}
        if parameter.name == "output":
            return {form: "" for form in self._values(parameter, typed) if has_output(command, form)}
        if names[:1] == ["index"] and parameter.metavar == "INDEX":
            return dict.fromkeys(self._names.declared_indexes(), "")
        selects_keys = names not in (["find"], ["delete-matches"]) and not any(
            option.startswith("--index") for option in split.options
        )
        if parameter.opts[0] in KEY_RANGE_OPTIONS and not selects_keys:
            return {}
        return dict.fromkeys(self._values(parameter, typed), "")

    def _values(self, parameter: Any, typed: str) -> Iterable[str]:
        """The values to offer for a parameter. The placeholder in its help says what it takes."""
        placeholder = parameter.metavar or ""
        if placeholder.startswith("KEY") or parameter.opts[0] in KEY_RANGE_OPTIONS:
            return map(os.fsdecode, self._names.keys(os.fsencode(typed)))
        if placeholder.startswith("INDEX"):
            return self._names.indexes()
        if placeholder.startswith("NAME="):
            return [f"{name}=" for name in self._names.indexes()]
        if placeholder == "PATH[:TYPE]" and ":" in typed:
            return [f"{typed.partition(':')[0]}:{each}" for each in Conversion]
        if placeholder == "FILE":
            return [typed + path.text for path in PathCompleter().get_completions(Document(typed), CompleteEvent())]
        return [choice.value for choice in parameter.shell_complete(None, typed)]
