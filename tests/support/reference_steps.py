"""Index steps without shortcuts: every entry of a row is decoded, as in release 0.4.0."""

from ringhold.node.state.statemachine.declared_indexes import DeclaredIndexes
from ringhold.node.state.statemachine.encoding import ROW_HEAD_BYTES, SIZE_BYTES, decode_row, split_indexes
from ringhold.node.state.storage.checksums import add_checksum, verify_checksum


def replace_derived(content: bytes, name: bytes, entries: bytes) -> bytes:
    """Replace the derived entries of one index, whose `name` is escaped. Raises ValueError."""
    start, parts = SIZE_BYTES, []
    for entry in split_indexes(content):
        end = start + SIZE_BYTES + len(entry)
        if not (content[start] & 0x80 and entry.startswith(name)):
            parts.append(content[start:end])
        start = end
    kept = b"".join(parts)
    return (len(kept) + len(entries)).to_bytes(SIZE_BYTES, "big") + kept + entries + content[start:]


def index_record(indexes: DeclaredIndexes, index, name, record, staged) -> None:
    """Stands in for `DeclaredIndexes._index_record`."""
    row_key = indexes._row_prefix + record.key
    stored = staged.get(row_key)
    if stored is None or decode_row(row := verify_checksum(stored)).version != record.version:
        return
    if record.problem:
        index.records_failed += 1
        index.failures.add(key=record.key, reason=record.problem, other_key=record.other_key)
    old = row[ROW_HEAD_BYTES:]
    new = replace_derived(old, name, record.entries)
    indexes._state.bytes += len(new) - len(old)
    staged.changes[row_key] = add_checksum(row[:ROW_HEAD_BYTES] + new)
    indexes.note_entries(split_indexes(new), staged)
    indexes.note_value(new, staged)
    for content, value in ((old, None), (new, b"")):
        for entry in split_indexes(content):
            staged.changes[indexes._index_prefix + entry + record.key] = value
