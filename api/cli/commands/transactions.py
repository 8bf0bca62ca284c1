"""`txn`: executes a transaction that is given as text."""

import sys
from typing import Annotated

import typer

from ..errors import ExitCode, print_note
from ..options import ClientOptions, edited_text, examples, read_input, with_client_options
from .records import PANEL

app = typer.Typer()


@app.command(
    "txn",
    rich_help_panel=PANEL,
    epilog=examples(
        "ringhold txn checkout.txn",
        "ringhold txn - <<'EOF'",
        'value("cart/{ann}") = "2 books"',
        "",
        'set order/{ann}/1 "2 books"',
        "delete cart/{ann}",
        "",
        "get cart/{ann}",
        "EOF",
    ),
)
@with_client_options
def run_transaction(
    options: ClientOptions,
    file: Annotated[str, typer.Argument(metavar="FILE", help="The transaction. `-` reads it from stdin.")] = "-",
) -> None:
    """Compare records and change them in one atomic step.

    The text has three sections, as for etcdctl: comparisons, the operations if all of them hold, and the operations if
    not. An empty line ends each section. All keys must have the same hash tag, such as `{ann}`.

    Comparisons are `value("KEY") = "VALUE"`, `version("KEY") = N` (0: the key does not exist) and `version("KEY") > 0`.
    Operations are `get`, `set`, `delete`, `incr` and `touch`. The exit code is 6 if a comparison does not hold.
    """
    from ..transaction_format import parse_transaction
    from ..views.transactions import skipped_text, transaction_view

    if file == "-" and sys.stdin.isatty():
        print_note("Type comparisons, an empty line, operations, an empty line, operations for a failure, then Ctrl-D.")
    parts = parse_transaction(edited_text(read_input(file, "the transaction"), "the transaction"))
    with options.connect() as client:
        result = client.transact().when(*parts.when).then(*parts.then).otherwise(*parts.otherwise).commit()
    options.show(transaction_view(parts.then if result.succeeded else parts.otherwise, result))
    if skipped := parts.otherwise if result.succeeded else parts.then:
        print_note(skipped_text(skipped, result))
    if not result.succeeded:
        raise typer.Exit(ExitCode.CONDITION_NOT_MET)
