"""`txn`: executes a transaction that is given as text, and knows the text and the view of each operation."""

import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated

import typer

from ringhold.core.language.arguments import to_bytes

from ...views.errors import ExitCode, print_note
from ...views.index_values import indexes_of
from ...views.output import OutputView, stacked, styled, tab_separated
from ..declarations import Commands, argument
from ..options import ClientOptions, as_bytes, edited_text, read_input
from .patches import EditFlags, patch_view, with_edits
from .records import PANEL, delete_view, increment_view, operation_read_view, set_view, touch_view

if TYPE_CHECKING:
    from ...client import Operation, TransactionResult
    from ..transaction_format import Verb

SKIPPED_SHOWN_MAX = 10

app = Commands(PANEL)


def verbs() -> "dict[str, Verb]":
    """The operations of a transaction, each of which is shown as its own command shows it."""
    from ...client import Delete, Get, Increment, Patch, Set, Touch  # here, because the help needs no client
    from ..transaction_format import OperationWords, Verb, parse_number

    def make_set(words: OperationWords) -> Set:
        key, [value], options, ttl = words
        indexes = indexes_of(options.get("--index", []), options.get("--typed-index", []))
        return Set(key, as_bytes(value), indexes, ttl=ttl, keep_ttl="--keep-ttl" in options)

    def make_patch(words: OperationWords) -> Patch:
        key, arguments, options, ttl = words
        merge = as_bytes(arguments[0]) if arguments else None
        edits = EditFlags(
            add=options.get("--add"),
            append=options.get("--append"),
            add_missing=options.get("--add-missing"),
            remove=options.get("--remove"),
            remove_where=options.get("--remove-where"),
            minimum=options.get("--min"),
            maximum=options.get("--max"),
            literal_names="--literal-names" in options,
            set_ttl=options["--set-ttl"][-1] if "--set-ttl" in options else None,
        )
        return Patch(key, merge, **with_edits({"upsert": "--upsert" in options, "ttl": ttl}, edits))

    table = [
        Verb("get KEY", Get, lambda words: Get(words.key), lambda key, _, record: operation_read_view(key, record)),
        Verb(
            "set KEY VALUE [--ttl TIME] [--keep-ttl] [--index NAME=VALUE] [--typed-index NAME=TYPE:VALUE]",
            Set,
            make_set,
            lambda key, _, version: set_view(key, version),
        ),
        Verb("delete KEY", Delete, lambda words: Delete(words.key), lambda key, _, version: delete_view(key, version)),
        Verb(
            "incr KEY [BY] [--ttl TIME]",
            Increment,
            lambda words: Increment(words.key, parse_number([*words.arguments, "1"][0]), ttl=words.ttl),
            lambda key, _, number: increment_view(key, number),
        ),
        Verb(
            "touch KEY --ttl TIME",
            Touch,
            lambda words: Touch(words.key, words.ttl),
            lambda key, touch, version: touch_view(key, version, touch.ttl),
        ),
        Verb(
            "patch KEY [FIELDS] [--add PATH=NUMBER] [--append PATH=JSON] [--add-missing PATH=JSON] "
            "[--remove PATH=JSON] [--remove-where PATH=FILTER] [--min PATH=JSON] [--max PATH=JSON] [--set-ttl TIME] "
            "[--literal-names] [--upsert] [--ttl TIME]",
            Patch,
            make_patch,
            lambda key, _, version: patch_view(key, version),
        ),
    ]
    return {verb.usage.split()[0]: verb for verb in table}


@app.subcommand(
    "txn",
    "ringhold txn checkout.txn",
    "ringhold txn - <<'EOF'",
    'value("cart/ann") = "2 books"',
    "",
    'set order/ann/1 "2 books"',
    "delete cart/ann",
    "",
    "get cart/ann",
    "EOF",
)
def run_transaction(
    options: ClientOptions, file: Annotated[str, argument("FILE", "The transaction. `-` reads it from stdin.")] = "-"
) -> None:
    """Compare records and change them in one atomic step.

    The text has three sections, as for etcdctl: comparisons, the operations if all of them hold, and the operations if
    not. An empty line ends each section.

    Comparisons are `value("KEY") = "VALUE"`, `version("KEY") = N` (0: the key does not exist) and `version("KEY") > 0`.
    `number("KEY") >= 5` and `field("KEY", "PATH") != "paid"` take any of <, <=, >, >=, = and !=, and a JSON value.
    `unchanged("TOKEN")` holds if a `query --read-token` still has the same result.
    Operations are `get`, `set`, `delete`, `incr`, `touch` and `patch`. The exit code is 6 if a comparison fails.
    """
    from ...views.words import quoted_word
    from ..transaction_format import parse_transaction

    if file == "-" and sys.stdin.isatty():
        print_note("Type comparisons, an empty line, operations, an empty line, operations for a failure, then Ctrl-D.")
    parts = parse_transaction(edited_text(read_input(file, "the transaction"), "the transaction"), verbs())
    with options.connect() as client:
        result = client.transact().when(*parts.when).then(*parts.then).otherwise(*parts.otherwise).commit()
    options.show(transaction_view(parts.then if result.succeeded else parts.otherwise, result))
    if skipped := parts.otherwise if result.succeeded else parts.then:
        # One empty line too many moves an operation to the other section, so those that did not run are named.
        named = [f"{name} {quoted_word(key)}" for name, key in names_and_keys(skipped[:SKIPPED_SHOWN_MAX])]
        more = f" and {len(skipped) - len(named)} more" if len(skipped) > len(named) else ""
        reason = (
            "what follows the second empty line runs only after FAILURE" if result.succeeded else "a comparison failed"
        )
        print_note(f"skipped {', '.join(named)}{more}: {reason}")
    if not result.succeeded:
        raise typer.Exit(ExitCode.CONDITION_NOT_MET)


def names_and_keys(operations: "Sequence[Operation]") -> list[tuple[str, bytes]]:
    names = {verb.kind: name for name, verb in verbs().items()}
    return [(names[type(each)], to_bytes("key", each.key)) for each in operations]


def transaction_view(operations: "Sequence[Operation]", result: "TransactionResult") -> OutputView:
    """The verdict in the words of etcdctl, then the result of each of the executed `operations`."""
    verdict, style = ("SUCCESS", "green") if result.succeeded else ("FAILURE", "yellow")
    known, executed = verbs(), zip(names_and_keys(operations), operations, result.results, strict=True)
    views = [(name, known[name].view(key, operation, outcome)) for (name, key), operation, outcome in executed]
    return OutputView(
        table=lambda: stacked(styled(verdict, style), *(view.table() for _, view in views)),
        json=lambda: {
            "succeeded": result.succeeded,
            "results": [{"operation": name, **view.json()} for name, view in views],
        },
        plain=lambda: tab_separated([[verdict]]) + b"".join(view.plain() for _, view in views),
    )
