"""`export`: writes records to a file that `import` reads back exactly. See docs/guide/import-and-export.md."""

import sys
from contextlib import closing, nullcontext
from pathlib import Path
from typing import Annotated, NamedTuple

import typer

from ...bulk.formats import EXPORT_FORMATS, STANDARD_STREAM, Format, format_of
from ...bulk.garbage import rare_collections
from ...errors import RingholdError
from ...keys import prefix_end
from ..errors import CommandFailed, ExitCode, error_message, exit_code_of, print_note
from ..options import ClientOptions, as_bytes, examples, optional_bytes, with_client_options
from ..output import OutputView, count_text, size_text, styled
from .records import KeyEnd, KeyPrefix, KeyStart, check_key_range

CHECKPOINT_SUFFIX = ".export-state"

app = typer.Typer()


class ExportTask(NamedTuple):
    """The records with start <= key < end are written to `file`."""

    file: str
    form: Format
    start: bytes
    end: bytes | None

    @property
    def is_stream(self) -> bool:
        """Whether the file is stdout, a pipe or a device, which can be neither replaced nor continued."""
        path = Path(self.file)
        return self.file == STANDARD_STREAM or (path.exists() and not path.is_file())


@app.command(
    "export",
    rich_help_panel="Records",
    epilog=examples(
        "ringhold export all.jsonl",
        "ringhold export users.parquet --prefix user:",
        "ringhold export all.jsonl --resume",
        "ringhold export - | gzip > all.jsonl.gz",
    ),
)
@with_client_options
def export_file(
    options: ClientOptions,
    file: Annotated[
        str,
        typer.Argument(metavar="FILE", help="A .jsonl, .csv or .parquet file. `-` is stdout.", show_default=False),
    ],
    prefix: KeyPrefix = None,
    start: KeyStart = None,
    end: KeyEnd = None,
    form: Annotated[
        Format | None, typer.Option("--format", metavar="FORMAT", help="jsonl, csv or parquet, if FILE does not say.")
    ] = None,
    resume: Annotated[bool, typer.Option("--resume", help="Continue an export that was interrupted.")] = False,
) -> None:
    """Export records, with their index entries and TTLs.

    The records are in no particular order. They are read while the cluster serves, so an export is not a snapshot.
    FILE is created or replaced only when the export is complete.
    """
    check_key_range(prefix, start, end)
    first, last = as_bytes(prefix or start or ""), optional_bytes(end)
    task = ExportTask(
        file, format_of(file, form, EXPORT_FORMATS), first, (prefix_end(first) or None) if prefix else last
    )
    try:
        if not task.is_stream:
            export_to_file(options, task, resume=resume)
        elif resume:
            raise CommandFailed("--resume needs a regular file", ExitCode.USAGE)
        else:
            export_to_stream(options, task)
    except BrokenPipeError:
        raise
    except OSError as error:
        raise CommandFailed(f"can't write {file}: {error.strerror or error}") from error


@rare_collections()
def export_to_stream(options: ClientOptions, task: ExportTask) -> None:
    from ...bulk.checkpoints import ExportPosition
    from ...bulk.unloading import encoding_of, segment_pages, write_stream
    from ..progress import export_progress

    is_stdout = task.file == STANDARD_STREAM
    with nullcontext(sys.stdout.buffer) if is_stdout else open(task.file, "wb") as stream:
        if task.form is Format.PARQUET and stream.isatty():
            raise CommandFailed("Parquet is not for a terminal: name a file, or use a pipe", ExitCode.USAGE)
        with options.connect() as client:
            position = ExportPosition(len(client.admin.topology().partitions))
            pages = segment_pages(client, task.start, task.end, position)
            with closing(pages if stream.isatty() else export_progress(pages, position)) as shown:
                write_stream(shown, encoding_of(task.form, task.file), stream)
        stream.flush()


@rare_collections()
def export_to_file(options: ClientOptions, task: ExportTask, *, resume: bool) -> None:
    from ...bulk.checkpoints import CheckpointFile, ExportPosition
    from ...bulk.unloading import ExportFile, encoding_of, segment_pages
    from ..progress import export_progress

    path = Path(task.file).resolve()
    with options.connect() as client:
        topology = client.admin.topology()
        checkpoint = CheckpointFile(
            path=path.with_name(path.name + CHECKPOINT_SUFFIX),
            task={"the cluster": topology.cluster_id, "the format": task.form, "the selection": repr(task[2:])},
            kind=ExportPosition,
        )
        with closing(ExportFile(path=path, encoding=encoding_of(task.form, task.file), checkpoint=checkpoint)) as file:
            saved = checkpoint.load() if resume else None
            if resume:
                print_note(f"resuming after {saved.records} records" if saved else "nothing to resume")
            position = saved or ExportPosition(len(topology.partitions))
            pages = segment_pages(client, task.start, task.end, position)
            try:
                with closing(export_progress(pages, position)) as shown:
                    file.write(shown, position)
            except RingholdError as error:
                raise CommandFailed(
                    f"{error_message(error)}; {left_text(checkpoint.path)}", exit_code_of(error)
                ) from error
            except KeyboardInterrupt as error:
                raise CommandFailed(f"interrupted; {left_text(checkpoint.path)}", ExitCode.INTERRUPTED) from error
    options.show(export_view(position.records, path.stat().st_size))


def left_text(checkpoint: Path) -> str:
    """What an export that has ended early has left."""
    return "the export is unfinished: add --resume to continue it" if checkpoint.exists() else "nothing was exported"


def export_view(exported: int, size: int) -> OutputView:
    return OutputView(
        table=lambda: styled(f"exported {count_text(exported, 'record')}, {size_text(size)}"),
        json=lambda: {"exported": exported, "bytes": size},
        plain=lambda: b"%d\n" % exported,
    )
