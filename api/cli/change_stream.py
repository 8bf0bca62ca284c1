"""Prints the changes of a watch, and keeps its position in a file. See docs/reference/cli.md."""

import sys
import time
from collections.abc import Iterator
from pathlib import Path

from ...core.host.durability import sync_directory_if_supported, write_durably
from ...core.language.documents.json_forms import parse_token, token_text
from ...core.wire.watch_token import decode_watch_token
from ..client import Change, ChangeKind, Watch
from ..client._transport.contexts import FILE_BYTES_MAX, read_text
from ..errors import TRANSIENT_ERRORS, Reason
from ..views.errors import CommandFailed, print_note
from ..views.output import OutputFormat, json_line, printable, tab_separated, write_stdout
from ..views.records import expiry_json, record_fields

RETRY_PAUSE_S = 0.1
SAVE_INTERVAL_S = 1.0
"""How often the position is saved. After a kill, the changes of up to this time are printed again."""


def print_changes(watch: Watch, form: OutputFormat, limit: int | None, resume_file: Path | None) -> None:
    """Print `limit` changes, or all until an exception. The position in the file is never ahead of the output."""
    printed, position, saved_at = 0, watch.token, time.monotonic()
    save_token(resume_file, position)
    if limit == 0:
        return
    print_note("watching; press Ctrl-C to stop")
    try:
        for change in changes_and_pauses(watch):
            token = watch.token
            if change is not None:
                write_stdout(change_line(form, change, token))
                sys.stdout.flush()
                printed += 1
            position = token  # also without a change: the history of a partition has the changes of other keys, too
            if printed == limit:
                return
            if time.monotonic() >= saved_at + SAVE_INTERVAL_S:
                save_token(resume_file, position)
                saved_at = time.monotonic()
    finally:
        save_token(resume_file, position)


def changes_and_pauses(watch: Watch) -> Iterator[Change | None]:
    """Each change, and None after SAVE_INTERVAL_S without one. Reports when the cluster stops and starts to answer."""
    is_failing = False
    while True:
        try:
            change = watch.poll(SAVE_INTERVAL_S)
        except TRANSIENT_ERRORS as error:
            if not is_failing:
                print_note(f"waiting for the cluster: {error}")
            is_failing = True
            time.sleep(RETRY_PAUSE_S)
            continue
        if is_failing:
            print_note("watching again")
        is_failing = False
        yield change


def change_line(form: OutputFormat, change: Change, token: bytes) -> bytes:
    record, previous = change.record, change.previous
    match form:
        case OutputFormat.TABLE:
            value = "" if record is None else f" = {printable(record.value)}"
            before = "" if previous is None else f", previous: {printable(previous.value)}"
            return f"{change.kind:6} {printable(change.key)}{value} (version {change.version}{before})\n".encode()
        case OutputFormat.JSON:
            fields = {"kind": change.kind, "key": change.key, "partition": change.partition, "version": change.version}
            records = {
                name: record_fields(each, change.age_s)
                for name, each in (("record", record), ("previous", previous))
                if each
            }
            if change.kind is ChangeKind.EXPIRE and previous:  # it has no TTL left, and must not pass for a lasting one
                records["previous"] = {**records["previous"], **expiry_json(0)}
            return json_line({**fields, **records, "token": token_text(token) or None})
        case _:
            values = [record.value if record else b"", *([previous.value] if previous else [])]
            return tab_separated([[change.kind, change.key, change.version, *values]])


def parse_watch_token(text: str) -> bytes:
    """Parse and check a watch token. Raises InvalidRequest."""
    token = parse_token(text, Reason.BAD_WATCH_TOKEN)
    decode_watch_token(token)  # raises also for an empty token, which would start a new watch and miss changes
    return token


def stored_token(file: Path | None) -> bytes | None:
    """The token in the file. None if there is no such file. Raises InvalidRequest."""
    return parse_watch_token(read_text(file, FILE_BYTES_MAX).strip()) if file and file.exists() else None


def save_token(file: Path | None, token: bytes) -> None:
    if file is None or not token:  # a watch has none until it has passed the present records
        return
    try:
        write_durably(file, f"{token_text(token)}\n".encode(), sync_directory_if_supported)
    except OSError as error:
        raise CommandFailed(f"can't write {file}: {error.strerror}") from error
