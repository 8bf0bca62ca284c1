"""The generated reference pages match the code, and describe all of it."""

import re
from pathlib import Path

import pytest

from ringhold.node.server.access.permission_checks import AccessPolicy
from ringhold.node.server.methods import METHODS
from scripts.reference import Undescribed, chart_settings, errors, log_events, metrics, pages, permissions
from scripts.reference.shared_rows import Row, shared_rows

LOGGING = """
def work(self, is_full):
    figures = {"rows": 1}
    self._warn("disk_filled" if is_full else "disk_emptied", free=0, **figures)
    event = "work_done"
    self._limit.log(self._log, event, "some_key", 0.0, seconds=1)
    write_file("no_event")
"""
MEANINGS = {"disk_filled": "Full.", "disk_emptied": "Empty.", "work_done": "Done."}


def event_tables(source: str, meanings: dict[str, str]) -> str:
    return log_events.log_event_tables([source], {"attention": meanings, "normal": {}, "audit": {}, "levels": {}})


@pytest.mark.parametrize("name", pages.GENERATORS)
def test_the_page_is_fresh(name: str) -> None:
    """It is what `make reference` writes."""
    assert (pages.PAGES / name).read_text() == pages.fresh_page(name), "run `make reference`"


def test_the_chart_knows_the_present_settings() -> None:
    """It refuses all others."""
    assert chart_settings.CHART_SETTINGS.read_text() == chart_settings.chart_settings(), "run `make reference`"


def test_events_are_found_with_level_and_fields() -> None:
    """Also behind a condition, a variable or a limit of their rate."""
    assert event_tables(LOGGING, MEANINGS).splitlines()[5:8] == [
        "| `disk_emptied` | warning | `free`, `rows` | Empty. |",
        "| `disk_filled` | warning | `free`, `rows` | Full. |",
        "| `work_done` | info | `seconds` | Done. |",
    ]


@pytest.mark.parametrize(
    ("source", "meanings", "problem"),
    [
        (LOGGING, MEANINGS | {"work_done": ""}, "needs the meaning of work_done"),
        (LOGGING + "    log.error('new_event')", MEANINGS, "needs the meaning of new_event"),
        (LOGGING, MEANINGS | {"old_event": "Gone."}, "has old_event"),
        (LOGGING.replace("self._log,", "write,"), MEANINGS, "needs the level of work_done"),
    ],
)
def test_events_and_meanings_must_match(source: str, meanings: dict[str, str], problem: str) -> None:
    """In both directions."""
    with pytest.raises(Undescribed, match=problem):
        event_tables(source, meanings)


def test_a_shared_option_has_one_meaning() -> None:
    """Commands refer to it by name alone, so its other meanings stay with their commands."""
    keys, values, rare = Row("--prefix", "Keys."), Row("--prefix", "Values."), Row("--wait", "Wait.")
    assert shared_rows([values] * 3 + [keys] * 4 + [rare]) == [keys]


@pytest.mark.parametrize(
    ("method", "text"),
    [
        ("KV/Increment", "`read` and `write` on the key"),
        ("Queries/Query", "`read` on the prefix"),
        ("Cluster/Status", "`cluster.view`"),
        ("Auth/WhoAmI", "any user"),
    ],
)
def test_permissions_are_read_from_the_checks(method: str, text: str) -> None:
    assert permissions.permission_text(METHODS[f"ringhold.v1.{method}"]) == text


def test_a_special_check_needs_a_description() -> None:
    with pytest.raises(Undescribed, match="KV/New"):
        permissions.permission_text(AccessPolicy("ringhold.v1.KV/New", check=lambda *_: None))


def test_a_metric_needs_a_help_text() -> None:
    """An empty one is none."""
    with pytest.raises(Undescribed, match="ringhold_new"):
        metrics.metrics_table(["def collect(): yield gauge('ringhold_new', '', 1)"])


@pytest.mark.parametrize("members", ["A = 'A'\n B = 'B'\n 'Text.'", "B = 'B'\n 'Text.'\n A = 'A'"])
def test_a_reason_needs_a_docstring(members: str) -> None:
    """The last one, too."""
    with pytest.raises(Undescribed, match="reason A"):
        errors.member_docstrings(f"class Reason:\n {members}")


def test_alerts_name_existing_metrics() -> None:
    """The first column of the tables for operators has no name that the table of metrics lacks."""
    alerts = Path(pages.PAGES.parent, "operate", "monitor.md").read_text().partition("## Find a bottleneck")[2]
    alerts = alerts.partition("\n## ")[0]
    conditions = " ".join(re.findall(r"^\| (.*?) \|", alerts, re.MULTILINE))
    named = {f"ringhold_{name}" for name in re.findall(r"`([a-z_]+)`", conditions)}
    assert named
    assert named <= set(re.findall(r"`(\w+)`", (pages.PAGES / "metrics.md").read_text()))
