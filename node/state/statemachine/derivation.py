"""Derives the entries of declared indexes, which a leader adds to a client's command before appending it (P15).

This is the one place where a command can be completed with what only the leader knows. The command itself stays as it
is, so its fingerprint is the same under every catalog.
"""

from collections.abc import Container, Sequence

from ringhold.api.errors import Overloaded, Reason
from ringhold.api.limits import KIB, MIB
from ringhold.core.language.indexes.index_derivation import Deriver, NotIndexable
from ringhold.core.language.slicing import Sliced
from ringhold.core.wire.commands import NO_ROOM_FOR_ENTRIES

from .cost import ENTRY_WORK, decoding_work
from .encoding import NO_INDEXES, decode_indexes, encode_derived, value_of
from .operations import ENTRIES, REFUSAL, SET, Addition, Operation, record_content

ADDED_BYTES_MAX = 512 * KIB
"""Once the additions to a command have this size, its further records are refused, so that it fits into a frame."""
ADDED_WORDS_BYTES_MAX = 2 * MIB
"""The entries of indexes with `:words` count apart. They have about three times the size of ordinary text.

Replicas take seconds to apply this much, so a higher limit would make the other requests of the partition time out.
"""


def additions_to(
    operations: Sequence[Operation], deriver: Deriver, declared: Container[str], dropped: Container[str] = ()
) -> Sliced[list[Addition]]:
    """The derived entries or the refusal of each operation that has any. `declared` are the names of the indexes.

    Those that are `dropped` will soon take explicit entries. Such an entry raises Overloaded, so that clients retry it.
    """
    additions: list[Addition] = []
    size = words_size = 0
    for position, (kind, key, rest) in enumerate(operations):
        content = rest if kind == SET else record_content(kind, rest)
        if not content:
            continue
        try:
            if not content.startswith(NO_INDEXES):
                _check_explicit(content, declared, dropped)
                yield decoding_work(content)
            value = value_of(content)
            indexes = deriver.on_key(key)
            # The fast path gives None for a value that needs the general one, which can pause.
            entries = indexes.direct.entries(value)
            work = 0
            if entries is None:
                entries = yield from indexes.entries_sliced(value)
            elif indexes.direct.work:
                work = indexes.direct.work + len(value)
            if entries and (size >= ADDED_BYTES_MAX or words_size >= ADDED_WORDS_BYTES_MAX):
                raise NotIndexable(NO_ROOM_FOR_ENTRIES.format(size=size + words_size))
        except NotIndexable as error:
            additions.append((position, REFUSAL, str(error).encode()))
            yield len(content)
            continue
        if entries:
            additions.append((position, ENTRIES, encoded := encode_derived(entries)))
            other_size = len(encoded)
            if indexes.word_indexes:
                other_size = len(encode_derived([each for each in entries if each[0] not in indexes.word_indexes]))
            size += other_size
            words_size += len(encoded) - other_size
        yield work + len(entries) * ENTRY_WORK
    return additions


def _check_explicit(content: bytes, declared: Container[str], dropped: Container[str]) -> None:
    """Refuse explicit entries under the name of a declared index. Raises NotIndexable and Overloaded."""
    for name, _ in decode_indexes(content):
        if name in dropped:
            message = f"the name {name!r} takes explicit entries once those of the dropped index are removed"
            raise Overloaded(Reason.OVERLOADED, message, {"retry_after_ms": "200"})
        if name in declared:
            raise NotIndexable(f"index {name!r} is declared, so it takes no explicit entries")
