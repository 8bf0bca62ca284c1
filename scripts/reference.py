"""`make reference`: writes the tables of settings, errors, metrics and log events in docs/reference/ from the code.

Metrics and log events are read from the syntax trees of the product, because a running node shows only those that have
occurred. The meanings of the log events are in log_events.toml. A test checks that the pages are up to date.
"""

import ast
import inspect
import re
import tomllib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import groupby, pairwise
from pathlib import Path

from ringhold.api.errors import Reason, code_of, error_for
from ringhold.node.cli.described_settings import Setting, described_settings, one_line

ROOT = Path(__file__).resolve().parent.parent
PAGES = ROOT / "docs" / "reference"
MEANINGS = Path(__file__).with_name("log_events.toml")
BEGIN, END = "<!-- written by `make reference` -->\n", "<!-- end of what `make reference` writes -->\n"

EVENT_NAME = re.compile(r"[a-z]+(_[a-z]+)+")
LEVEL_BY_WRITER = {
    **{level: level for level in ("debug", "info", "warning", "error")},
    **dict.fromkeys(("log", "audit", "report", "replicastatuschanged"), "info"),
    **dict.fromkeys(("warn", "record"), "warning"),
}
"""What logs an event or passes it on, by its name in lower case and without underscores. Other calls are not found."""

EVENT_SECTIONS = {"attention": "Events that need attention", "normal": "Normal operation", "audit": "Audit"}


class Undescribed(Exception):
    """The code has something that the reference can't describe, or the reverse. The message says what to change."""


@dataclass(frozen=True)
class Call:
    """A call in the product, with the function that it stands in."""

    node: ast.Call
    function: ast.AST

    def values(self, expression: ast.expr) -> Iterator[ast.expr]:
        """What an argument can be: both sides of a condition, and all that the function assigns to a variable."""
        if isinstance(expression, ast.IfExp):
            yield from (*self.values(expression.body), *self.values(expression.orelse))
        elif isinstance(expression, ast.Name):
            for each in ast.walk(self.function):
                match each:
                    case ast.Assign([ast.Name(name)], value) | ast.AnnAssign(ast.Name(name), _, ast.expr() as value):
                        if name == expression.id:
                            yield from [value.body, value.orelse] if isinstance(value, ast.IfExp) else [value]
        else:
            yield expression

    def texts(self, expressions: Iterable[ast.expr]) -> list[str]:
        """The strings among the values of these arguments. A list stands for its items, a dict for its keys."""
        found = []
        for value in (value for expression in expressions for value in self.values(expression)):
            match value:
                case ast.Constant(str() as text):
                    found.append(text)
                case ast.List(items) | ast.Tuple(items) | ast.Dict(items):
                    found += self.texts(filter(None, items))
        return found


@dataclass
class LogEvent:
    levels: set[str] = field(default_factory=set)
    fields: list[str] = field(default_factory=list)


def product_sources() -> list[str]:
    """The modules that run in a node. The commands of a client have neither metrics nor log events."""
    return [path.read_text() for folder in ("ring", "gossip", "node") for path in sorted((ROOT / folder).rglob("*.py"))]


def calls_in(sources: Iterable[str]) -> Iterator[Call]:
    for source in sources:
        for function in ast.walk(ast.parse(source)):
            if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
                yield from (Call(node, function) for node in ast.walk(function) if isinstance(node, ast.Call))


def last_name(expression: ast.expr) -> str:
    """`warn` for `self._warn`."""
    name = getattr(expression, "attr", None) or getattr(expression, "id", "")
    return name.replace("_", "").lower()


def table(head: Sequence[str], rows: Iterable[Sequence[str]], heading: str = "") -> str:
    lines = [f"| {' | '.join(cells)} |".replace("|  |", "| |") for cells in (head, *rows)]
    lines.insert(1, "|---" * len(head) + "|")
    return (f"\n{heading}\n\n" if heading else "\n") + "\n".join(lines) + "\n"


def code_list(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in dict.fromkeys(names))


def settings_tables() -> str:
    sections = groupby(described_settings().values(), lambda setting: setting.shown.section)
    head = ("setting", "default", "meaning")
    return "".join(table(head, map(setting_row, rows), section and f"### {section}") for section, rows in sections)


def setting_row(setting: Setting) -> tuple[str, str, str]:
    _, _, span = setting.allowed.partition(" from ")
    meaning = " ".join(filter(None, (setting.summary, setting.details, span and f"Allowed: {span}.")))
    default = "required" if setting.is_required else setting.default or "none"
    return code_list(filter(None, (setting.name, setting.flag))), default, meaning


def errors_table() -> str:
    rows = []
    for reason, meaning in member_docstrings(inspect.getsource(Reason)).items():
        error = error_for(Reason[reason], "")
        rows.append((f"`{reason}`", code_of(error).name, f"`{type(error).__name__}`", meaning))
    return table(("reason", "gRPC code", "exception", "meaning, and what to do"), rows)


def member_docstrings(source: str) -> dict[str, str]:
    """The text below each member of an enumeration. Python keeps it only in the source."""
    found = {}
    for pair in pairwise([*ast.parse(source).body[0].body, None]):
        match pair:
            case ast.Assign([ast.Name(name)]), ast.Expr(ast.Constant(str() as text)):
                found[name] = one_line(text)
            case ast.Assign([ast.Name(name)]), _ if name.isupper():
                raise Undescribed(f"the reason {name} needs a docstring")
    return found


def metrics_table(sources: Iterable[str]) -> str:
    rows = {}
    for call in calls_in(sources):
        kind = re.search("gauge|counter|histogram", last_name(call.node.func))
        for name in call.texts(call.node.args[:1]) if kind else ():
            if not name.startswith("ringhold_"):
                continue
            if not (meaning := " ".join(call.texts(call.node.args[1:2]))):
                raise Undescribed(f"the metric {name} needs a help text: a literal, or a variable of the same function")
            labels = call.texts(keyword.value for keyword in call.node.keywords if keyword.arg == "labels")
            served = name + ("_total" if kind.group() == "counter" else "")
            rows[served] = (f"`{served}`" + (f" by {code_list(labels)}" if labels else ""), kind[0], meaning)
    return table(("metric", "type", "meaning"), (rows[name] for name in sorted(rows)))


def log_events(sources: Iterable[str]) -> dict[str, LogEvent]:
    """The events that the sources log. A level is empty if the name of the writer does not tell it."""
    events: dict[str, LogEvent] = {}
    for call in calls_in(sources):
        writer, arguments = last_name(call.node.func), call.node.args
        if writer == "libraryevent":  # LibraryEvent(name, level, fields)
            writer = last_name(arguments[1])
        elif writer == "log" and len(arguments) > 1:  # LogRateLimit.log(writer, name, key, now)
            writer, arguments = last_name(arguments[0]), arguments[1:2]
        elif writer not in LEVEL_BY_WRITER:
            continue
        for name in filter(EVENT_NAME.fullmatch, call.texts(arguments[:1])):
            event = events.setdefault(name, LogEvent())
            event.levels.add(LEVEL_BY_WRITER.get(writer, ""))
            event.fields += call.texts(arguments[1:])
            for keyword in call.node.keywords:
                event.fields += [keyword.arg] if keyword.arg else call.texts([keyword.value])
    return events


def log_event_tables(sources: Iterable[str], described: Mapping[str, Mapping[str, str]]) -> str:
    """`described` is the content of log_events.toml."""
    events, levels = log_events(sources), described["levels"]
    names = {name for section in EVENT_SECTIONS for name, meaning in described[section].items() if meaning}
    if missing := sorted(events.keys() - names):
        raise Undescribed(f"{MEANINGS.name} needs the meaning of {', '.join(missing)}")
    if unused := sorted((names | levels.keys()) - events.keys()):
        raise Undescribed(f"{MEANINGS.name} has {', '.join(unused)}, which no call in LEVEL_BY_WRITER logs")
    if unknown := sorted(name for name, event in events.items() if "" in event.levels and name not in levels):
        raise Undescribed(f"{MEANINGS.name} needs the level of {', '.join(unknown)}")

    def row(name: str, meaning: str) -> tuple[str, str, str, str]:
        fields = [each for each in events[name].fields if each not in {"exc_info", "skipped"}]
        return f"`{name}`", levels.get(name) or ", ".join(sorted(events[name].levels)), code_list(fields), meaning

    head = ("event", "level", "fields", "meaning")
    return "".join(
        table(head, (row(*each) for each in sorted(described[section].items())), f"## {heading}")
        for section, heading in EVENT_SECTIONS.items()
    )


TABLES: Mapping[str, Callable[[], str]] = {
    "configuration.md": settings_tables,
    "errors.md": errors_table,
    "metrics.md": lambda: metrics_table(product_sources()),
    "log-events.md": lambda: log_event_tables(product_sources(), tomllib.loads(MEANINGS.read_text())),
}


def fresh_page(name: str) -> str:
    """The page with the present tables between BEGIN and END. The text around them is written by hand."""
    before, rest = (PAGES / name).read_text().split(BEGIN)
    _, after = rest.split(END)
    return f"{before}{BEGIN}{TABLES[name]()}\n{END}{after}"


if __name__ == "__main__":
    for page in TABLES:
        (PAGES / page).write_text(fresh_page(page))
