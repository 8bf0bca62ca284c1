"""The one measure of what a command costs: the bytes that it parses, logs, writes and deletes (P8, P12).

A command of a few bytes can rewrite a large record, and each index entry repeats the key of its record. So the size of
a request says little. Slices, the disk reserve, the memory budget and the limits of roles all charge this measure
instead. See docs/internals/network.md.
"""

from collections.abc import Iterable

import msgspec

from ringhold.api.limits import KIB
from ringhold.core.language.slicing import WORK_PER_SLICE, Result, Sliced

from ..storage.engine import WriteBatch
from ..storage.keyspace import END
from .encoding import NO_INDEXES, SIZE_BYTES

ROW_WORK = KIB
ENTRY_WORK = 128
"""*Work* is processor time, counted in bytes: a MiB takes about 5 ms. Writing or deleting a row adds this many
bytes, and so does parsing an index entry. No outcome depends on work, so replicas may count it differently."""

DECODED_ENTRY_WORK = 4 * ENTRY_WORK
"""Taking an index entry apart into its name and its value."""

PATCH_WORK = 8 * KIB
"""What a leader spends on the smallest patch, or on the comparison of a field."""

SLICE_WORK_MAX = 64 * WORK_PER_SLICE
"""A slice of commands, of a build or of a scrub. Raising it delays all other requests for longer."""

CHECKING_WORK_MAX = SLICE_WORK_MAX // 2
"""A slice of checking operations or commands, which proposing them parses again."""

DISK_FACTOR = 2
"""How much of its device an engine may need for a byte, with half-empty pages and its write-ahead log."""

UNCHARGED_BYTES_MAX = KIB
"""A role is charged for what a command changes beyond its own size only if that is more. Each row has some overhead."""


class Cost(msgspec.Struct):
    """The cost of a command, in bytes. `work` includes the other fields, and all that was only parsed."""

    work: int = 0
    logged: int = 0
    written: int = 0
    deleted: int = 0

    @property
    def stored(self) -> int:
        """What the disk and the memory of a node must have room for."""
        return self.logged + self.written

    @property
    def changed(self) -> int:
        """What the limit of a role counts."""
        return self.written + self.deleted

    def counting(self, steps: Sliced[Result], step_work_min: int = 0) -> Sliced[Result]:
        """Run a sliced computation and add its work to this cost. Steps below `step_work_min` are coalesced."""
        yielded = self.work
        try:
            while True:
                step = next(steps)
                if type(step) is not int:  # NEEDS_MEMORY, or a Surcharge, which no limit counts
                    yield step
                    continue
                self.work += step
                if self.work - yielded >= step_work_min:
                    yield self.work - yielded
                    yielded = self.work
        except StopIteration as end:
            result: Result = end.value
            return result

    def add_rows(self, *, written: int = 0, deleted: int = 0) -> None:
        """Count the keys and values of records."""
        self.written += written
        self.deleted += deleted
        self.work += written + deleted

    def add_entries(self, key: bytes, old: list[bytes], new: list[bytes]) -> tuple[list[bytes], list[bytes]]:
        """Compare a record's old and new index entries, and count the difference. Returns (lost, gained)."""
        self.work += (len(old) + len(new)) * ENTRY_WORK
        if old and new:
            kept = {*old} & {*new}
            old = [entry for entry in old if entry not in kept]
            new = [entry for entry in new if entry not in kept]
        deleted = sum(map(len, old)) + len(old) * len(key)
        written = sum(map(len, new)) + len(new) * len(key)
        self.deleted += deleted
        self.written += written
        self.work += deleted + written + (len(old) + len(new)) * ROW_WORK
        return old, new


def entries_in(content: bytes) -> tuple[int, int]:
    """The number and the size of the index entries in a content, without parsing them. The number may be too high."""
    size = int.from_bytes(content[:SIZE_BYTES], "big")
    return content.count(END, SIZE_BYTES, SIZE_BYTES + size) // 2, size  # name and value each end with END


def parsing_work(encoded: bytes) -> int:
    """The work of parsing a command, or a part of one, that may contain index entries."""
    return len(encoded) + encoded.count(END) // 2 * ENTRY_WORK


def checking_work(encoded: bytes, *, has_patches: bool) -> int:
    """The work of checking operations, which may be too high. The sum of a patch takes about as long as an entry."""
    sums = encoded.count(b'":"') if has_patches else 0
    return len(encoded) + (encoded.count(END) // 2 + sums) * DECODED_ENTRY_WORK


def decoding_work(content: bytes) -> int:
    """The work of reading a content, and of taking its index entries apart into names and values."""
    return len(content) + entries_in(content)[0] * DECODED_ENTRY_WORK


def cost_to_append(logged_bytes: int, records: Iterable[tuple[bytes, bytes]]) -> Cost:
    """The cost of a command as far as a leader knows it in advance. `records` are the keys and contents in it."""
    cost = Cost(work=logged_bytes, logged=logged_bytes)
    for key, content in records:
        cost.written += len(key) + len(content)
        if not content.startswith(NO_INDEXES):
            count, size = entries_in(content)
            cost.written += size + count * len(key)
            cost.work += count * (ROW_WORK + ENTRY_WORK)
    cost.work += cost.written
    return cost


def stored_bytes(batch: WriteBatch) -> int:
    """The size of an engine write. The keys of deleted rows count, because an engine first writes them, too."""
    return sum(map(len, batch.changes)) + sum(map(len, filter(None, batch.changes.values())))
