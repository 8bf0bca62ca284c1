"""docs/reference/grpc.md has the limits, errors and methods that the code has."""

import re
from dataclasses import asdict
from pathlib import Path

import pytest

from ringhold.api._internal.wire.commands import MUTATIONS_PER_COMMAND_MAX
from ringhold.api.errors import CLASS_BY_REASON
from ringhold.api.limits import KIB, MIB, Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.gateway.bulk import delete_range
from ringhold.node.gateway.watch import streams
from ringhold.node.gateway.watch.core import positions
from ringhold.node.reading import queries
from ringhold.node.server import watch_call
from ringhold.node.statemachine import branches, dedupe, history, records

PAGE = (Path(__file__).parents[3] / "docs/reference/grpc.md").read_text()

FIXED_LIMITS = [
    ("| transaction,", MUTATIONS_PER_COMMAND_MAX),
    ("`return_previous` reads", branches.READ_BYTES_MAX),
    ("further conditions", queries.FILTERS_MAX),
    ("expired records", queries.EXPIRED_PER_PAGE_MAX),
    ("page of `ListIndexes`", queries.INDEX_NAMES_PER_PAGE_MAX),
    ("page of `DeleteRange`", records.RANGE_KEYS_MAX),
    ("page of `DeleteRange`", records.RANGE_BYTES_MAX),
    ("page of `DeleteRange`", delete_range.PARTITIONS_PER_PAGE),
    ("outcomes that a partition", dedupe.DEDUPE_RECORDS_MAX),
    ("size of these outcomes", dedupe.DEDUPE_BYTES_MAX),
    ("page of changes", positions.PAGE_BYTES_MAX),
    ("history of a partition", history.HISTORY_BYTES_MAX),
    ("watches of a node", streams.PARTITIONS_PER_WATCH),
    ("without a leader", positions.UNANSWERED_S_MAX),
    ("that is not read", watch_call.WATCH_UNREAD_S_MAX),
]


def rows_of(heading: str) -> list[str]:
    section = PAGE.partition(f"# {heading}\n")[2].partition("\n#")[0]
    return [line for line in section.splitlines() if line.startswith("| ")]


@pytest.mark.parametrize(
    ("what", "value"), [*((f"`{name}`", value) for name, value in asdict(Limits()).items()), *FIXED_LIMITS]
)
def test_a_limit_is_listed_with_its_value(what: str, value: float) -> None:
    """Each setting of `Limits`, and the constants that a user can reach."""
    found = [re.findall(r"(\d[\d,]*)( [KM]iB)?", row) for row in rows_of("Limits") if what in row]
    units = {"": 1, " KiB": KIB, " MiB": MIB}
    assert value in [int(number.replace(",", "")) * units[unit] for row in found for number, unit in row]


def test_the_page_names_only_reasons_that_exist() -> None:
    """In the limits, too. test_generated_pages.py checks the table of all reasons."""
    assert set(re.findall(r"`([A-Z_]{5,})`", PAGE)) <= CLASS_BY_REASON.keys()


def test_each_method_is_listed() -> None:
    """In the first table."""
    listed = {name for row in rows_of("Methods") for name in re.findall(r"`(\w+)`", row.split("|")[1])}
    assert listed == {method.name for method in kv_pb2.DESCRIPTOR.services_by_name["KV"].methods}
