"""Converts NumPy's scalars to Python's. NumPy is never imported: an application that has such a value has loaded it."""

import sys
from typing import Any


def python_scalar(value: Any) -> Any:
    """Returns the Python equivalent of a NumPy scalar. Other values, and scalars without one, are returned as is."""
    is_numpy = isinstance(value, getattr(sys.modules.get("numpy"), "generic", ()))
    if not is_numpy:
        return value
    kind = value.dtype.kind
    if kind in "biufSU":
        plain = value.item()
        return value if type(plain) is type(value) else plain  # a longdouble fits no float
    if kind not in "mM":
        return value
    # item() returns None for NaT, and a bare count for a unit that Python lacks, such as nanoseconds.
    same = value.astype(f"{kind}8[us]") if value.dtype.name.endswith("[ns]") else value
    return value if same != value or isinstance(same.item(), int) else same.item()


def python_scalars(value: Any) -> Any:
    """Applies `python_scalar` throughout dicts, lists, tuples and sets. Raises RecursionError."""
    if "numpy" not in sys.modules:
        return value
    if type(value) is dict:
        return {python_scalar(name): python_scalars(each) for name, each in value.items()}
    if type(value) in (list, tuple, set, frozenset):
        return type(value)(map(python_scalars, value))
    return python_scalar(value)


def encodable_scalar(value: object) -> Any:
    """An encoder's hook for values of unknown types. Raises TypeError unless `python_scalar` converts the value."""
    if (plain := python_scalar(value)) is value:
        raise TypeError(f"an object of type {type(value).__name__} can't be encoded: convert it, or use a Codec")
    return plain
