"""docs/reference/grpc.md has the errors and methods that the code has."""

import re
from pathlib import Path

from ringhold.api.errors import CLASS_BY_REASON
from ringhold.api.proto.ringhold.v1 import kv_pb2

PAGE = (Path(__file__).parents[3] / "docs/reference/grpc.md").read_text()


def rows_of(heading: str) -> list[str]:
    section = PAGE.partition(f"# {heading}\n")[2].partition("\n#")[0]
    return [line for line in section.splitlines() if line.startswith("| ")]


def test_the_page_names_only_reasons_that_exist() -> None:
    """test_generated_pages.py checks the table of all reasons."""
    assert set(re.findall(r"`([A-Z_]{5,})`", PAGE)) <= CLASS_BY_REASON.keys()


def test_permissions_have_one_vocabulary() -> None:
    """The tables name permissions as roles do, so a comment keeps the enum's names out of its first paragraph."""
    assert re.findall(r"RIGHT_\w+", PAGE) == []


def test_each_method_is_listed() -> None:
    """In the first table."""
    listed = {name for row in rows_of("ringhold.v1.KV") for name in re.findall(r"`(\w+)`", row.split("|")[1])}
    assert listed == {method.name for method in kv_pb2.DESCRIPTOR.services_by_name["KV"].methods}
