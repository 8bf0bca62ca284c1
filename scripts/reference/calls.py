"""Finds calls in the source of a node. A running node shows only the metrics and log events that have occurred."""

import ast
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from . import ROOT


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


def product_sources() -> list[str]:
    """The modules that run in a node. The commands of a client have neither metrics nor log events."""
    return [path.read_text() for folder in ("ring", "gossip", "node") for path in sorted((ROOT / folder).rglob("*.py"))]


def calls_in(sources: Iterable[str]) -> Iterator[Call]:
    for source in sources:
        for function in functions_in(ast.parse(source)):
            yield from (Call(node, function) for node in ast.walk(function) if isinstance(node, ast.Call))


def functions_in(module: ast.Module) -> Iterator[ast.AST]:
    """Skips expressions, which are most of a tree and cannot contain a `def`."""
    nodes: list[ast.AST] = [module]
    for node in nodes:
        nodes += [child for child in ast.iter_child_nodes(node) if not isinstance(child, ast.expr)]
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            yield node


def last_name(expression: ast.expr) -> str:
    """`warn` for `self._warn`."""
    name = getattr(expression, "attr", None) or getattr(expression, "id", "")
    return name.replace("_", "").lower()
