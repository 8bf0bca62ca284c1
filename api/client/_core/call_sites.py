"""Reads the application's source to tell two mistakes from correct code that makes exactly the same calls.

That happens only after a suspicious call, and once for each line. Without the source, there is no warning.
"""

import ast
import linecache
from functools import lru_cache
from types import CodeType

from ..._internal.program_warnings import program_frame, warn_program

LINES_CACHED_MAX = 256
CONSUMERS = ("list", "tuple", "set", "frozenset", "dict", "sorted", "sum", "min", "max")


def warn_of_zero_limit() -> None:
    """A computed 0, as in `limit=wanted - len(found)`, asks for no results. A literal one is a habit from PyMongo."""
    frame, _ = program_frame()
    if frame is not None and _has_literal_zero_limit(frame.f_code.co_filename, frame.f_code, frame.f_lineno):
        warn_program("limit=0 returns no results: for all results, omit the limit or pass None")


def warn_of_second_pass(code: CodeType, line: int) -> None:
    """The loop at `line` has reached the end. If it could stop early, like `islice`, a later one just continues it."""
    if _reads_to_the_end(code.co_filename, code, line):
        warn_program("these results were already read to the end: keep them in a list, or make the call again")


@lru_cache(LINES_CACHED_MAX)
def _has_literal_zero_limit(filename: str, _code: CodeType, line: int) -> bool:
    """The code is a part of the cache key, because a file can be reloaded."""
    calls = [each for each in _nodes_of(filename) if isinstance(each, ast.Call) and _covers(each, line)]
    return any(ast.unparse(keyword) == "limit=0" for call in calls for keyword in call.keywords)


@lru_cache(LINES_CACHED_MAX)
def _reads_to_the_end(filename: str, _code: CodeType, line: int) -> bool:
    sources = [_consumed_by(each, line) for each in _nodes_of(filename)]
    found = [each for each in sources if each is not None]
    return bool(found) and all(map(_is_whole, found))


def _consumed_by(node: ast.AST, line: int) -> ast.expr | None:
    """The iterable of a loop at `line` that cannot stop early."""
    match node:
        case ast.For() | ast.AsyncFor() if node.lineno == line:
            may_stop = any(isinstance(each, ast.Break | ast.Return | ast.Yield) for each in ast.walk(node))
            return None if may_stop else node.iter
        case ast.ListComp() | ast.SetComp() | ast.DictComp() if _covers(node, line):
            return node.generators[0].iter
        case ast.Call(func=ast.Name(id=name), args=[source]) if name in CONSUMERS and _covers(node, line):
            return source
    return None


def _is_whole(source: ast.expr) -> bool:
    """Whether it yields all items of a variable. An unknown function might take only some."""
    match source:
        case ast.GeneratorExp():
            return _is_whole(source.generators[0].iter)
        case ast.Call(func=ast.Name(id=name), args=[inner, *_]) if name in ("enumerate", *CONSUMERS):
            return _is_whole(inner)
    return isinstance(source, ast.Name | ast.Attribute)


def _covers(node: ast.expr, line: int) -> bool:
    return node.lineno <= line <= (node.end_lineno or node.lineno)


def _nodes_of(filename: str) -> list[ast.AST]:
    try:
        return list(ast.walk(ast.parse("".join(linecache.getlines(filename)))))
    except (SyntaxError, ValueError, RecursionError):  # a template, or a file that has changed since its import
        return []
