"""Validation of the arguments of client methods.

A wrong type raises TypeError, an invalid value raises InvalidRequest, and both messages name the argument. They are
raised before anything is sent. Only NumPy's scalars are converted: `timeout="5"` is an error.
"""

import builtins
import os
import re
import sys
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Iterable, Mapping
from contextlib import suppress
from datetime import timedelta
from enum import Enum, auto
from math import ceil, isnan
from typing import Any, TypeAlias

from ...api.errors import InvalidRequest, Reason
from ...api.limits import TTL_MS_MAX
from ..text.addresses import InvalidAddress, parse_address
from ..text.wording import worded

Text: TypeAlias = bytes | str
Duration: TypeAlias = float | timedelta
"""A number is in seconds."""

DICT_TYPES: tuple[type[dict[Any, Any]], ...] = (dict, getattr(builtins, "frozendict", dict))
"""What `json` and msgspec write as objects. The `frozendict` of Python 3.15 is no subclass of `dict`."""

PORT_DEFAULT = 50_051
SCHEME = re.compile(r"^[A-Za-z][A-Za-z0-9+.-]*:/+")
PATH_START = re.compile(r"[./~]")
PATH_OR_HOST = re.compile(r"[^:]+(/[^:]*|\.db|\.sqlite3?)")
ANCHOR_MAX = 2**64 - 1


class NoDefault(Enum):
    """Marks an argument that was not given. Any other value, also None, can be a default."""

    NO_DEFAULT = auto()


def wrong_type(name: str, wanted: str, value: object) -> TypeError:
    """The error for an argument that has the wrong type.

    >>> wrong_type("timeout", "a number of seconds", "5")
    TypeError('timeout must be a number of seconds, not str')
    >>> wrong_type("model", "a dataclass", dict)
    TypeError('model must be a dataclass, not the class dict')
    """
    given = f"the class {value.__name__}" if isinstance(value, type) else type(value).__name__
    return TypeError(f"{name} must be {wanted}, not {given}")


def python_scalar(value: Any) -> Any:
    """Returns the Python equivalent of a NumPy scalar. Other values, and scalars without one, are returned as is."""
    # NumPy is never imported: an application that has such a value has loaded it.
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
    if type(value) in DICT_TYPES:
        return type(value)({python_scalar(name): python_scalars(each) for name, each in value.items()})
    if type(value) in (Counter, defaultdict, OrderedDict):
        converted = value.copy()  # keeps the class, which a model may expect, and the default factory
        converted.clear()
        for name, each in value.items():
            converted[python_scalar(name)] = python_scalars(each)
        return converted
    is_container = type(value) in (list, tuple, set, frozenset)
    if is_container:
        return type(value)(map(python_scalars, value))
    return python_scalar(value)


def encodable_scalar(value: object) -> Any:
    """An encoder's hook for values of unknown types. Raises TypeError unless `python_scalar` converts the value."""
    if (plain := python_scalar(value)) is value:
        raise TypeError(f"an object of type {type(value).__name__} can't be encoded: convert it, or use a Codec")
    return plain


def to_bytes(name: str, text: Text) -> bytes:
    """Returns bytes unchanged and encodes str as UTF-8.

    >>> to_bytes("key", "Köln")
    b'K\\xc3\\xb6ln'
    """
    if isinstance(text, bytes):
        return text
    if isinstance(text, str):
        try:
            return text.encode()
        except UnicodeEncodeError:
            raise InvalidRequest(
                Reason.ARGUMENT_INVALID, f"{name} has a lone surrogate, which UTF-8 can't hold"
            ) from None
    raise wrong_type(name, "bytes or str", text)


def value_bytes(value: object, name: str = "value") -> bytes:
    """Converts the value of a record like `to_bytes`. The error for any other object says how to store it."""
    if isinstance(value, bytes):
        return value
    if isinstance(value, str):
        return to_bytes(name, value)
    advice = 'to store other objects, use client.with_codec("json"), or client.collection() for a model'
    raise TypeError(f"{wrong_type(name, 'bytes or str', value)}: {advice}")


def check_seconds(name: str, value: Duration) -> float:
    """Returns a duration in seconds. It may be negative: then the caller's own deadline has already passed."""
    if isinstance(value, timedelta):
        return value.total_seconds()
    if not isinstance(value, int | float) or isinstance(value, bool):
        if (plain := python_scalar(value)) is not value:
            return check_seconds(name, plain)
        raise wrong_type(name, "a number of seconds", value)
    if isnan(value):
        raise InvalidRequest(Reason.ARGUMENT_INVALID, f"{name} is not a number")
    return value


def to_ttl_ms(ttl: Duration) -> int:
    """Converts a TTL to milliseconds, rounded up.

    >>> to_ttl_ms(1.5), to_ttl_ms(2.007), to_ttl_ms(timedelta(microseconds=1))
    (1500, 2007, 1)
    """
    seconds = check_seconds("ttl", ttl)
    if not 0 < seconds * 1000 <= TTL_MS_MAX:
        allowed = f"above 0 and at most 100 years, or {worded(python='None', command='never')}"
        raise InvalidRequest(Reason.TTL_INVALID, f"ttl is {seconds} s, it must be {allowed}")
    return max(1, ceil(round(seconds * 1000, 2)))  # as floats, 2.007 * 1000 is more than 2007


def selector(name: str, given: object, *others: object) -> Any:
    """An argument that narrows an operation, None if it was left out. `others` are its alternatives.

    An explicit None is usually a value that the application lacks, such as the user of a request. It must not
    select the records of all users, so it is accepted only next to an alternative.
    """
    if given is None and all(each is None for each in others):
        raise TypeError(f"{name} must not be None: to select without it, leave the argument out")
    return None if isinstance(given, NoDefault) else given


def check_updated[Given](value: Given) -> Given:
    """Checks the result of `update`'s function. A function that changes its argument in place must not store a null."""
    if value is None:
        raise TypeError("the function of update must return the new value, not None")
    return value


def check_keys[Given](keys: Iterable[Given]) -> Iterable[Given]:
    if isinstance(keys, str | bytes) or not isinstance(keys, Iterable):
        raise wrong_type("keys", "a list of keys", keys)
    return keys


def check_int(name: str, value: int) -> int:
    value = value if type(value) is int else python_scalar(value)
    if not isinstance(value, int) or isinstance(value, bool):
        raise wrong_type(name, "an int", value)
    return value


def check_bool(name: str, value: bool) -> bool:
    value = value if type(value) is bool else python_scalar(value)
    if not isinstance(value, bool):
        raise wrong_type(name, "True or False", value)
    return value


def check_str(name: str, value: str) -> str:
    if not isinstance(value, str):
        raise wrong_type(name, "a str", value)
    return value


def check_index_name(value: str) -> str:
    """Checks that the name of an index is a str that UTF-8 can encode."""
    if not isinstance(value, str) or not value.isascii():
        if isinstance(value, Mapping):
            raise TypeError("the name of an index must be a str: to select by a filter, call query(filter)")
        to_bytes("the name of an index", check_str("the name of an index", value))
    return value


def check_request_id(request_id: bytes | None) -> bytes:
    """Checks a request ID. Returns empty bytes if none was given."""
    if not isinstance(request_id, bytes | None):
        raise wrong_type("request_id", "bytes", request_id)
    return request_id or b""


def check_anchor(anchor: int | None) -> int:
    """Checks an anchor. Returns 0 if none was given."""
    if anchor is None:
        return 0
    if not 0 <= check_int("anchor", anchor) <= ANCHOR_MAX:
        raise InvalidRequest(Reason.ANCHOR_INVALID, f"anchor must be from 0 to {ANCHOR_MAX}, not {anchor}")
    return int(anchor)


def parse_endpoints(endpoints: object) -> tuple[str, ...]:
    """Parses a list of addresses, or one str with addresses separated by commas. Strips spaces.

    >>> parse_endpoints("10.0.0.1:50051, [::1]:50051")
    ('10.0.0.1:50051', '[::1]:50051')
    """
    if isinstance(endpoints, os.PathLike) and not isinstance(endpoints, str):
        raise TypeError(f"endpoints must be addresses, not a path{_local_advice(os.fsdecode(endpoints))}")
    if isinstance(endpoints, bytes) or not isinstance(endpoints, Iterable):
        raise wrong_type("endpoints", 'a str or a list of them, like ["10.0.0.1:50051"]', endpoints)
    addresses = endpoints.split(",") if isinstance(endpoints, str) else list(endpoints)
    if not addresses:
        raise InvalidRequest(Reason.ARGUMENT_INVALID, "a client needs the addresses of one or more nodes, as host:port")
    for address in addresses:
        if not isinstance(address, str):
            raise wrong_type("an endpoint", 'a str like "10.0.0.1:50051"', address)
        try:
            parse_address(address.strip())
        except InvalidAddress as error:
            raise InvalidRequest(Reason.ARGUMENT_INVALID, f"{error}{_suggestion(address.strip())}") from None
    return tuple(address.strip() for address in addresses)


def _suggestion(wrong: str) -> str:
    """Text that suggests the address that was probably meant. Empty if there is none.

    >>> _suggestion("dns:///host"), _suggestion("::1")
    (", such as 'host:50051'", ", such as '[::1]:50051'")
    """
    if PATH_START.match(wrong):
        return _local_advice(wrong)
    text = SCHEME.sub("", wrong).partition("/")[0]
    advice = ""
    is_http_url = wrong.lower().startswith(("http://", "https://"))
    if is_http_url and not text.endswith(f":{PORT_DEFAULT}"):  # may be the URL of the console or the REST API
        text = re.sub(r":[0-9]+$", "", text)
        advice = "; use the node's gRPC port rather than its HTTP port"
    host, _, port = text.rpartition(":")
    for address in (text, f"{text}:{PORT_DEFAULT}", f"[{text}]:{PORT_DEFAULT}", f"[{host}]:{port}"):
        with suppress(InvalidAddress):
            parse_address(address)
            advice += f", such as {address!r}"
            break
    may_be_path = PATH_OR_HOST.fullmatch(wrong) or os.path.isdir(wrong)
    return advice + _local_advice(wrong) if may_be_path else advice


def _local_advice(path: str) -> str:
    return worded(python=f". To keep the data in a directory, without a server, use Client.local({path!r})", command="")
