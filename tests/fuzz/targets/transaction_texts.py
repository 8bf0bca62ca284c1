"""The text that `ringhold txn` reads, and the words of a line of the shell."""

import os
from contextlib import suppress

from ringhold.api.cli.commands.transactions import verbs
from ringhold.api.cli.transaction_format import parse_transaction
from ringhold.api.client.operations import branch_of, comparison_of
from ringhold.api.errors import InvalidRequest
from ringhold.api.views.errors import CommandFailed
from ringhold.api.views.words import quoted_word, split_words


def check(data: bytes) -> None:
    """A text becomes a request or is refused with a message. Any bytes can be typed as one word."""
    assert [os.fsencode(word) for word in split_words(quoted_word(data))] == [data]
    with suppress(CommandFailed, InvalidRequest):
        parts = parse_transaction(data, verbs())
        for comparison in parts.when:
            comparison_of(comparison)
        branch_of([*parts.then, *parts.otherwise])
