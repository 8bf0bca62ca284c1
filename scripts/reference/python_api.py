"""The signatures and docstrings of the public Python names, for docs/reference/python.md.

They come from the source, which keeps the names of type aliases and reads the same in every version of Python.
"""

import ast
import inspect
import re
import sys
from collections.abc import Iterable, Iterator
from dataclasses import is_dataclass
from enum import Enum
from functools import cache
from itertools import zip_longest
from types import ModuleType

import ringhold
from ringhold import testing
from ringhold.api import bulk, client

from . import ROOT, Undescribed

CALLED_BY_RINGHOLD = {"with_endpoint", "with_key", "checked", "handle_signal", "required_columns", "storing"}
"""Members without an underscore that only other modules of the client and of `bulk` use."""
CREATED_BY_APPLICATIONS = ("Client", "ImportStop", "LocalCluster")
"""Applications also create dataclasses. Other objects, such as locks, come from the methods of a client."""
LINE_LENGTH_MAX = 100

Function = ast.FunctionDef | ast.AsyncFunctionDef


@cache
def statements_of(module: str) -> list[ast.stmt]:
    return ast.parse(inspect.getsource(sys.modules[module])).body


def definition_of(public: type) -> ast.ClassDef | Function:
    """The last definition of a class or function, which follows its overloads."""
    found = [each for each in statements_of(public.__module__) if getattr(each, "name", None) == public.__name__]
    if not found:
        raise Undescribed(f"{public.__name__} must be defined at the top level of {public.__module__}")
    return found[-1]


def prose(docstring: str | None) -> str:
    """A docstring as Markdown, with links to the pages that it names and fences around its doctests."""

    def link(path: re.Match[str]) -> str:
        title = (ROOT / "docs" / path[1]).read_text().partition("\n")[0].removeprefix("# ")
        return f"[{title}](../{path[1]}{path[2] or ''})"

    text = re.sub(r" ?See docs/reference/python\.md\.", "", inspect.cleandoc(docstring or ""))
    text = re.sub(r"\bdocs/([\w/-]+\.md)(#[\w-]+)?", link, text)
    text = re.sub(r"(?m)^>>> .*(\n.+)*", lambda example: f"```pycon\n{example[0]}\n```", text)
    return f"\n{text.strip()}\n" if text.strip() else ""


def default_of(expression: ast.expr, module: str) -> str:
    """The value of a constant, because its name is internal."""
    value = vars(sys.modules[module]).get(getattr(expression, "id", ""))
    if isinstance(value, int | float | str | bytes):
        return repr(value)
    return ast.unparse(expression).replace("NoDefault.NO_DEFAULT", "...")


def annotation_of(expression: ast.expr) -> str:
    """Without the quotes of a forward reference."""
    is_quoted = isinstance(expression, ast.Constant) and isinstance(expression.value, str)
    return expression.value if is_quoted else ast.unparse(expression)


def options_of(name: str, module: str) -> dict[str, str]:
    """The keys of a TypedDict and of its bases, with their types."""
    kind = vars(sys.modules[module])[name]
    definition = definition_of(kind)
    options = {}
    for base in map(ast.unparse, definition.bases):
        if base != "TypedDict":
            options |= options_of(base, kind.__module__)
    keys = [each for each in definition.body if isinstance(each, ast.AnnAssign)]
    return options | {ast.unparse(key.target): annotation_of(key.annotation) for key in keys}


def parameters_of(arguments: ast.arguments, module: str) -> Iterator[str]:
    def shown(argument: ast.arg, default: ast.expr | None = None) -> str:
        annotation = f": {annotation_of(argument.annotation)}" if argument.annotation else ""
        return argument.arg + annotation + (f" = {default_of(default, module)}" if default else "")

    positional = [*arguments.posonlyargs, *arguments.args]
    defaults = [None] * (len(positional) - len(arguments.defaults)) + arguments.defaults
    for argument, default in zip(positional, defaults, strict=True):
        if argument.arg not in {"self", "cls"}:
            yield shown(argument, default)
            if [argument] == arguments.posonlyargs[-1:]:
                yield "/"
    named = zip(arguments.kwonlyargs, arguments.kw_defaults, strict=True)
    keywords = [shown(argument, default) for argument, default in named if not argument.arg.startswith("_")]
    unpacked = arguments.kwarg and re.search(r"Unpack\[(\w+)\]", shown(arguments.kwarg))
    if unpacked:
        keywords += [f"{key}: {annotation} = ..." for key, annotation in options_of(unpacked[1], module).items()]
    if arguments.vararg or keywords:
        yield f"*{shown(arguments.vararg)}" if arguments.vararg else "*"
    yield from keywords
    if arguments.kwarg and not unpacked:
        yield f"**{shown(arguments.kwarg)}"


def signature(name: str, function: Function, module: str) -> str:
    """A code block. Its language is `py`, because the tests run every block that says `python`."""
    parameters = list(parameters_of(function.args, module))
    result = f" -> {annotation_of(function.returns)}" if function.returns and function.name != "__init__" else ""
    start = f"async {name}" if isinstance(function, ast.AsyncFunctionDef) else name
    text = f"{start}({', '.join(parameters)}){result}"
    if len(text) > LINE_LENGTH_MAX:
        lines = "".join(f"    {parameter},\n" for parameter in parameters)
        text = f"{start}(\n{lines}){result}"
    return f"\n```py\n{text}\n```\n"


def decorators_of(function: Function) -> set[str]:
    return {ast.unparse(each).rpartition(".")[2] for each in function.decorator_list}


def members_of(kind: type) -> tuple[dict[str, str], dict[str, str]]:
    """The list items of the attributes and the sections of the methods, by name, with those of internal bases."""
    attributes, methods = {}, {}
    for base in reversed(kind.__mro__):
        if not base.__module__.startswith("ringhold.") or (base is not kind and base.__name__ in client.__all__):
            continue
        body = definition_of(base).body
        for statement, following in zip_longest(body, body[1:]):
            is_documented = isinstance(following, ast.Expr) and isinstance(following.value, ast.Constant)
            docstring = following.value.value if is_documented else None
            match statement:
                case ast.AnnAssign(ast.Name(name), annotation, value):
                    is_plain = value is not None and not ast.unparse(value).startswith("field(")
                    default = f" = {default_of(value, base.__module__)}" if is_plain else ""
                    attributes[name] = item(f"{name}: {annotation_of(annotation)}{default}", docstring)
                case ast.Assign([ast.Name(name)]) if issubclass(kind, Enum):
                    attributes[name] = item(name, docstring)
                case ast.FunctionDef(name) | ast.AsyncFunctionDef(name):
                    decorators = decorators_of(statement)
                    docstring = ast.get_docstring(statement)
                    if decorators & {"property", "cached_property"}:
                        attributes[name] = item(f"{name}: {annotation_of(statement.returns)}", docstring)
                    elif name not in attributes:  # not the setter or deleter of a property
                        called = f"{kind.__name__}.{name}" if decorators & {"classmethod", "staticmethod"} else name
                        methods[name] = signature(called, statement, base.__module__) + prose(docstring)
    return for_applications(kind, attributes), for_applications(kind, methods)


def item(declaration: str, docstring: str | None) -> str:
    meaning = " ".join(prose(docstring).split())
    return f"* `{declaration}`: {meaning}\n" if meaning else f"* `{declaration}`\n"


def for_applications(kind: type, members: dict[str, str]) -> dict[str, str]:
    return {name: text for name, text in members.items() if not name.startswith("_") and name not in CALLED_BY_RINGHOLD}


def constructor_of(kind: type) -> str:
    if not (is_dataclass(kind) or kind.__name__.endswith(CREATED_BY_APPLICATIONS)):
        return ""
    found = [each for each in definition_of(kind).body if getattr(each, "name", None) == "__init__"]
    return signature(kind.__name__, found[-1], kind.__module__) + prose(ast.get_docstring(found[-1])) if found else ""


def class_text(kind: type) -> str:
    name = kind.__name__
    attributes, methods = members_of(kind)
    text = constructor_of(kind) + prose(ast.get_docstring(definition_of(kind)))
    if issubclass(kind, Exception) or kind.__base__.__name__ in client.__all__:
        text += f"\nSubclass of {' and '.join(f'`{base.__name__}`' for base in kind.__bases__)}.\n"
    if attributes:
        text += "\n" + "".join(attributes.values())
    if len(methods) > 5:
        text += f"\nMethods: {', '.join(f'[`{each}`](#{name.lower()}{each})' for each in sorted(methods))}.\n"
    return text + "".join(f"\n#### {name}.{method}\n{section}" for method, section in methods.items())


def entry(name: str, public: object) -> str:
    if inspect.isfunction(public):
        function = definition_of(public)
        text = signature(name, function, public.__module__) + prose(ast.get_docstring(function))
    elif not isinstance(public, type):
        text = f"\nA type alias for `{alias_of(name, public)}`.\n"
    elif name.startswith("Async"):
        twin = name.removeprefix("Async")
        text = f"\n[`{twin}`](#{twin.lower()}) for asyncio.\n"
    else:
        text = class_text(public)
    return f"\n### {name}\n{text}"


def alias_of(name: str, alias: object) -> str:
    """A type alias does not know its module, so this looks for the assignment in those that have the name."""
    for module in sorted(each for each in sys.modules if each.startswith("ringhold.api.")):
        if vars(sys.modules[module]).get(name) is alias:
            for statement in statements_of(module):
                match statement:
                    case ast.Assign([ast.Name(found)], value) | ast.AnnAssign(ast.Name(found), _, value) if (
                        found == name
                    ):
                        return annotation_of(value)
    raise Undescribed(f"{name} is neither a class, a function nor a type alias")


def section(title: str, module: ModuleType, names: Iterable[str]) -> str:
    return f"\n## {title}\n" + "".join(entry(name, getattr(module, name)) for name in names)


def python_sections() -> str:
    """All public names of `ringhold`, `ringhold.api.bulk` and `ringhold.testing`."""
    clients = ["Client", "Admin"]
    twins = [name for name in client.__all__ if name.startswith("Async")]
    errors = [name for name in client.__all__ if getattr(ringhold, name).__module__ == "ringhold.api.errors"]
    others = [name for name in client.__all__ if name not in {*clients, *twins, *errors}]
    return (
        section("Client and Admin", ringhold, clients)
        + section("Other classes and functions", ringhold, others)
        + section("Classes for asyncio", ringhold, twins)
        + section("Errors", ringhold, errors)
        + section("ringhold.api.bulk", bulk, bulk.__all__)
        + section("ringhold.testing", testing, testing.__all__)
    )
