"""The signatures and docstrings of the public Python names, for docs/reference/python.md.

They come from the source, which keeps the names of type aliases and reads the same in every version of Python.
"""

import ast
import inspect
import re
import sys
from collections.abc import Iterable, Iterator
from copy import deepcopy
from dataclasses import is_dataclass
from enum import Enum
from functools import cache
from itertools import dropwhile, zip_longest
from types import ModuleType

import ringhold
from ringhold import testing
from ringhold.api import bulk, client

from . import ROOT, Undescribed

CALLED_BY_RINGHOLD = {"with_endpoint", "with_key", "checked", "handle_signal", "required_columns", "storing"}
"""Members without an underscore that only other modules of the client and of `bulk` use."""
CREATED_BY_APPLICATIONS = ("Client", "ImportStop", "LocalCluster")
"""Applications also create dataclasses. Other objects, such as locks, come from the methods of a client."""
MIRRORS_OF_CLIENT = ("View", "Collection")
"""Their methods pass most keyword arguments on to those of `Client`, so their sections show only what differs."""
SHARED_KEYWORDS_MIN = 3
"""Fewer keyword arguments are quicker to read than a link to them."""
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


def link_to(kind: str, method: str) -> str:
    return f"[`{kind}.{method}`](#{kind.lower()}{method})"


def prose(docstring: str | None) -> str:
    """A docstring as Markdown, with links to the pages and methods that it names, and fences around its doctests."""

    def link(path: re.Match[str]) -> str:
        title = (ROOT / "docs" / path[1]).read_text().partition("\n")[0].removeprefix("# ")
        return f"[{title}](../{path[1]}{path[2] or ''})"

    text = re.sub(r" ?See docs/reference/python\.md\.", "", inspect.cleandoc(docstring or ""))
    text = re.sub(r"\bdocs/([\w/-]+\.md)(#[\w-]+)?", link, text)
    text = re.sub(r"`Client\.(\w+)`", lambda name: link_to("Client", name[1]), text)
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


def signature(name: str, function: Function, parameters: Iterable[str]) -> str:
    """A code block. Its language is `py`, because the tests run every block that says `python`."""
    parameters = list(parameters)
    result = f" -> {annotation_of(function.returns)}" if function.returns and function.name != "__init__" else ""
    start = f"async {name}" if isinstance(function, ast.AsyncFunctionDef) else name
    text = f"{start}({', '.join(parameters)}){result}"
    if len(text) > LINE_LENGTH_MAX:
        lines = "".join(f"    {parameter},\n" for parameter in parameters)
        text = f"{start}(\n{lines}){result}"
    return f"\n```py\n{text}\n```\n"


def keywords_in(parameters: Iterable[str]) -> dict[str, str]:
    """The keyword-only parameters, by name."""
    starred = dropwhile(lambda each: not each.startswith("*"), parameters)
    return {each.partition(":")[0]: each for each in starred if not each.startswith("*")}


def client_keywords(method: str) -> dict[str, str]:
    """The keyword-only parameters of a method of `Client`. Empty if it has no such method."""
    owner = next((base for base in client.Client.__mro__ if method in vars(base)), None)
    if owner is None:
        return {}
    found = [each for each in definition_of(owner).body if getattr(each, "name", None) == method]
    return keywords_in(parameters_of(found[-1].args, owner.__module__))


def mirrored_signature(function: Function, parameters: list[str]) -> str:
    """A signature that links to the method of `Client` instead of repeating the keyword arguments that both have."""
    own, original = keywords_in(parameters), client_keywords(function.name)
    shared = {text for name, text in own.items() if original.get(name, "").startswith(text.removesuffix("..."))}
    if len(shared) < SHARED_KEYWORDS_MIN:
        return signature(function.name, function, parameters)
    shown = [each for each in parameters if each not in shared]
    if shown[-1] == "*":
        shown.pop()
    names = {each.partition(":")[0] for each in parameters}
    missing = ", ".join(f"`{name}`" for name in original if name not in names)
    exceptions = f", except {missing}" if missing else ""
    note = f"\n`options` are the other keywords of {link_to('Client', function.name)}{exceptions}.\n"
    return signature(function.name, function, [*shown, "**options"]) + note


def method_text(kind: type, function: Function, module: str) -> str:
    parameters = list(parameters_of(function.args, module))
    if kind.__name__ in MIRRORS_OF_CLIENT:
        text = mirrored_signature(function, parameters)
    elif decorators_of(function) & {"classmethod", "staticmethod"}:
        text = signature(f"{kind.__name__}.{function.name}", function, parameters)
    else:
        text = signature(function.name, function, parameters)
    return text + prose(ast.get_docstring(function))


def decorators_of(function: Function) -> set[str]:
    return {ast.unparse(each).rpartition(".")[2] for each in function.decorator_list}


def with_types_of_overloads(function: Function, body: list[ast.stmt]) -> Function:
    """An implementation may say `Any` for its result and its options, where its overloads have the types."""
    overloads = [each for each in body if getattr(each, "name", None) == function.name and each is not function]
    if not overloads or annotation_of(function.returns) != "Any":
        return function
    typed = deepcopy(function)
    results = dict.fromkeys(result for each in overloads for result in alternatives_of(each.returns))
    typed.returns = ast.Constant(" | ".join(results))
    if function.args.kwarg and annotation_of(function.args.kwarg.annotation) == "Any":
        typed.args = deepcopy(overloads[0].args)
        for argument in typed.args.kwonlyargs:
            if annotation_of(argument.annotation) == "Literal[False]":  # another overload takes True
                argument.annotation = ast.Name("bool")
    return typed


def alternatives_of(annotation: ast.expr) -> list[str]:
    if isinstance(annotation, ast.BinOp):
        return alternatives_of(annotation.left) + alternatives_of(annotation.right)
    return [annotation_of(annotation)]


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
                        methods[name] = method_text(kind, with_types_of_overloads(statement, body), base.__module__)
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
    if not found:
        return ""
    parameters = parameters_of(found[-1].args, kind.__module__)
    return signature(kind.__name__, found[-1], parameters) + prose(ast.get_docstring(found[-1]))


def with_meanings(description: str, attributes: dict[str, str]) -> tuple[str, dict[str, str]]:
    """Moves a docstring's list of attributes into the list of their types, if each item is about one attribute."""
    items = re.findall(r"(?m)^\* .*\n(?:  .*\n)*", description)
    meanings = dict(re.findall(r"(?m)^\* `(\w+)`: (.*\n(?:  .*\n)*)", description))
    is_bare = all(attributes.get(name, "").endswith("`\n") for name in meanings)
    if not (items and is_bare and len(meanings) == len(items) and description.endswith("".join(items))):
        return description, attributes
    described = {name: f"{attributes[name].rstrip()}: {meaning}" for name, meaning in meanings.items()}
    return description.removesuffix("".join(items)).rstrip() + "\n", attributes | described


def without_repetitions(methods: dict[str, str]) -> dict[str, str]:
    """The sections of `Collection`, with a link in place of each that `View` has too."""
    _, of_view = members_of(ringhold.View)
    repeated = [name for name, text in methods.items() if of_view.get(name) == text]
    return methods | {name: f"\nThe same as {link_to('View', name)}.\n" for name in repeated}


def class_text(kind: type) -> str:
    name = kind.__name__
    attributes, methods = members_of(kind)
    description, attributes = with_meanings(prose(ast.get_docstring(definition_of(kind))), attributes)
    text = constructor_of(kind) + description
    if kind is ringhold.Reason:
        return f"{text}\n[Error codes and exceptions](errors.md#reasons) describes each member.\n"
    if kind is ringhold.Collection:
        methods = without_repetitions(methods)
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
        text = signature(name, function, parameters_of(function.args, public.__module__))
        text += prose(ast.get_docstring(function))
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
