"""The dispatcher without its metrics, to count what they cost. The product has no switch for that."""

import ast
import inspect
import textwrap
from collections.abc import Callable
from typing import Any

from ringhold.node.server import dispatcher

from .errors import BenchmarkFailed

COUNTERS = "counted"
"""The variable of `Dispatcher.call` through which a request is counted and timed."""


class WithoutCounters(ast.NodeTransformer):
    """Removes each simple statement that uses the variable."""

    removed = 0

    def visit(self, node: ast.AST) -> Any:
        is_simple = isinstance(node, ast.Assign | ast.AugAssign | ast.Expr)
        if is_simple and any(isinstance(each, ast.Name) and each.id == COUNTERS for each in ast.walk(node)):
            self.removed += 1
            return None
        return self.generic_visit(node)


def uncounted_call() -> Callable[..., Any]:
    """Compile `Dispatcher.call` again, without them. Raises BenchmarkFailed if it has none."""
    removal, names = WithoutCounters(), dict(vars(dispatcher))
    tree = removal.visit(ast.parse(textwrap.dedent(inspect.getsource(dispatcher.Dispatcher.call))))
    if not removal.removed:
        raise BenchmarkFailed(f"Dispatcher.call no longer has the variable {COUNTERS}")
    exec(compile(tree, "<call without metrics>", "exec"), names)
    return names["call"]


class UncountedDispatcher(dispatcher.Dispatcher):
    call = uncounted_call()
