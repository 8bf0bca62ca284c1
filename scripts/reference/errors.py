"""The error reasons, from the docstrings of `Reason`."""

import ast
import inspect
from itertools import pairwise

from ringhold.api.errors import Reason, code_of, error_for
from ringhold.node.cli.described_settings import one_line

from . import Undescribed
from .markdown import table


def errors_table() -> str:
    rows = []
    for reason, meaning in member_docstrings(inspect.getsource(Reason)).items():
        error = error_for(Reason[reason], "")
        rows.append((f"`{reason}`", code_of(error).name, f"`{type(error).__name__}`", meaning))
    return table(("reason", "gRPC code", "exception", "meaning, and what to do"), rows)


def member_docstrings(source: str) -> dict[str, str]:
    """The text below each member of an enumeration. Python keeps it only in the source."""
    found = {}
    for pair in pairwise([*ast.iter_child_nodes(ast.parse(source).body[0]), None]):
        match pair:
            case ast.Assign([ast.Name(name)]), ast.Expr(ast.Constant(str() as text)):
                found[name] = one_line(text)
            case ast.Assign([ast.Name(name)]), _ if name.isupper():
                raise Undescribed(f"the reason {name} needs a docstring")
    return found
