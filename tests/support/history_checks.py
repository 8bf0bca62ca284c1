"""Checks the history of clients of real nodes. A violation is reported with the history of its key."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise

from simulation.checkers.history import Completion, History, Mutation, Page, Read
from simulation.checkers.linearizability import SearchAborted, check_key
from simulation.checkers.queries import check_page, timelines_of

from .gateways import gateway_client
from .load import INDEX, INDEX_MATCHES_MAX, KEYS
from .nodes import NodeProcess

HISTORIES_MAX = 3
LOG_LINES = 40


def check_final_state(nodes: Sequence[NodeProcess], history: History) -> None:
    """Check through every gateway that no write is lost, that the index matches the records, and that all agree."""
    seen = []
    for node in nodes:
        with gateway_client(node.grpc, node.certificates) as asked:
            finals = [asked.read(key) for key in KEYS]
            page = asked.query_all(INDEX, INDEX_MATCHES_MAX)
        history.reads += finals
        history.pages.append(page)
        assert lost_writes(history, finals) == []
        assert index_difference(finals, page) is None
        seen.append([(read.key, read.value, read.version, read.entries) for read in finals])
    assert all(left == right for left, right in pairwise(seen))
    wrong = violations(history)
    assert not wrong, "\n".join(wrong)


def violations(history: History) -> list[str]:
    """All violations of P2 (keys) and P4 (pages). The first few include the history of the key."""
    return [*key_violations(history), *page_violations(history)]


def key_violations(history: History) -> list[str]:
    wrong: list[str] = []
    for key in history.all_keys():
        reason = violation_of_key(*operations_on(history, key))
        if reason is not None:
            story = f"\n{key_history(history, key)}" if len(wrong) < HISTORIES_MAX else ""
            wrong.append(f"{key!r}: {reason}{story}")
    return wrong


def violation_of_key(mutations: Sequence[Mutation], reads: Sequence[Read]) -> str | None:
    try:
        return check_key(mutations, reads)
    except SearchAborted as error:
        return f"the check was aborted: {error}"


def page_violations(history: History) -> list[str]:
    timelines = timelines_of(history.mutations, history.reads)
    wrong: list[str] = []
    for page in history.pages:
        for violation in check_page(page, timelines, frozenset()):
            named = [key for key in timelines if repr(key) in violation]
            histories = "\n".join(key_history(history, key) for key in named if len(wrong) < HISTORIES_MAX)
            wrong.append(f"query from {page.invoked:.3f} to {page.returned:.3f}: {violation}\n{histories}")
    return wrong


def lost_writes(history: History, finals: Iterable[Read]) -> list[str]:
    """Keys whose final state is older than an acknowledged mutation (P1), with their history."""
    newest: dict[bytes, Mutation] = {}
    for mutation in history.mutations:
        if mutation.completion is Completion.OK and (mutation.version or 0) > version_of(newest.get(mutation.key)):
            newest[mutation.key] = mutation
    return [
        f"{final.key!r} is {final.value!r} at version {final.version}, but {acknowledged.value!r} was acknowledged at "
        f"{acknowledged.version}\n{key_history(history, final.key)}"
        for final in finals
        if (acknowledged := newest.get(final.key)) is not None and is_older(final, acknowledged, history)
    ]


def version_of(mutation: Mutation | None) -> int:
    return mutation.version or 0 if mutation else 0


def is_older(final: Read, acknowledged: Mutation, history: History) -> bool:
    """Whether `final` lacks the mutation. A Delete of unknown outcome may explain a missing record."""
    if final.value is not None:
        return final.version < version_of(acknowledged)
    is_unknown = any(
        one.key == final.key and one.value is None and one.completion is Completion.INFO for one in history.mutations
    )
    return acknowledged.value is not None and not is_unknown


def index_difference(finals: Sequence[Read], page: Page) -> str | None:
    """The difference between an index and the records while nothing changes; None if there is none."""
    rows = {
        (value, read.key, read.value) for read in finals for name, value in read.entries if name == page.query.index
    }
    found = {(*match.pair, match.value) for match in page.matches}
    if rows == found and len(found) == len(page.matches):
        return None
    return f"only in records: {sorted(rows - found)}; only in the index: {sorted(found - rows)}"


def operations_on(history: History, key: bytes) -> tuple[list[Mutation], list[Read]]:
    mutations = [mutation for mutation in history.mutations if mutation.key == key]
    return mutations, [read for read in history.reads if read.key == key]


def key_history(history: History, key: bytes) -> str:
    """All operations on a key, ordered by their invocation."""
    mutations, reads = operations_on(history, key)
    lines = sorted([*map(line_of_mutation, mutations), *map(line_of_read, reads)])
    return "\n".join([f"the history of {key!r}:", *(f"  {line}" for _, line in lines)])


def line_of_mutation(mutation: Mutation) -> tuple[float, str]:
    kind = "Delete" if mutation.value is None else f"Set {mutation.value!r}"
    span = f"{mutation.invoked:.4f} to {mutation.returned:.4f}"
    return mutation.invoked, f"{span} {kind}: {mutation.completion.value}, version {mutation.version}"


def line_of_read(read: Read) -> tuple[float, str]:
    return read.invoked, f"{read.invoked:.4f} to {read.returned:.4f} Get: {read.value!r}, version {read.version}"


def log_tails(nodes: Iterable[NodeProcess]) -> str:
    """The last log lines of each node."""
    return "\n".join(line for node in nodes for line in log_tail(node))


def log_tail(node: NodeProcess) -> Iterator[str]:
    yield f"the last log lines of {node.name}:"
    yield from (f"  {line}" for line in node.output.splitlines()[-LOG_LINES:])
