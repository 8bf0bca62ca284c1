"""The Python names, attributes and arguments of the `ringhold` that is imported."""

import dataclasses
import inspect
import re
from enum import Enum
from importlib import import_module

import ringhold
import ringhold.api.client
from ringhold.api import errors, limits

KINDS = ("module", "class", "call", "reason")
PROTOCOLS = "enter exit aenter aexit iter next aiter anext len contains getitem setitem delitem".split()  # noqa: SIM905
OWN_ATTRIBUTE = re.compile(r"self\.([a-z]\w*)(?:: [^=]+)? = ")

LIBRARIES = {
    "api.backup": None,
    "api.bulk": None,
    "testing": None,
    "testing.pytest_plugin": ("ringhold_client", "ringhold_cluster", "ringhold_session_cluster"),
    "integrations.celery": None,
    "integrations.django.cache": ("RingholdCache",),
    "integrations.django.sessions": ("SessionStore",),
    "integrations.key_value": None,
    "integrations.langgraph": None,
    "integrations.limits": None,
}
"""The further modules that the manual describes, with their names unless they have `__all__`."""


def libraries():
    for name, names in LIBRARIES.items():
        module = import_module(f"ringhold.{name}")
        yield module, names or module.__all__


def python_surface():
    surface = {}
    core = [(module, public_names(module)) for module in (ringhold, ringhold.api.client, errors, limits)]
    for module, offered in (*core, *libraries()):
        names = surface[f"module {module.__name__}"] = {name for name in offered if hasattr(module, name)}
        for name in names:
            member = getattr(module, name)
            if inspect.isclass(member):
                surface |= class_surface(name, member)
            elif inspect.isfunction(member):
                surface[f"call {name}"] = parameter_words(member, skipped=0)
    for reason in errors.CLASS_BY_REASON:
        error = errors.error_for(reason, "")
        surface[f"reason {reason}"] = {errors.code_of(error).name, *base_names(type(error))}
    return surface


def public_names(module):
    """`__all__`, or what the module itself defines."""
    defined = re.findall(r"^(?:class |def )?([A-Za-z]\w*)(?:\(|:| = )", inspect.getsource(module), re.MULTILINE)
    return getattr(module, "__all__", defined)


def base_names(kind):
    """The classes by which a program can catch an exception."""
    return {base.__name__ for base in kind.__mro__ if base not in Exception.__mro__}


def class_surface(name, kind):
    if issubclass(kind, Enum):
        return {f"class {name}": {f"{key}={member.value!r}" for key, member in kind.__members__.items()}}
    own = [base for base in kind.__mro__ if base.__module__.startswith("ringhold")]
    members = {member for base in own for member in vars(base) if not member.startswith("_")}
    surface = {
        f"call {name}.{member}": parameter_words(method, skipped=1)
        for member in members
        if inspect.isfunction(method := inspect.getattr_static(kind, member))
    }
    members |= {f"__{each}__" for each in PROTOCOLS if hasattr(kind, f"__{each}__")}
    if dataclasses.is_dataclass(kind):
        members |= {field.name for field in dataclasses.fields(kind) if not field.name.startswith("_")}
    else:
        sources = [inspect.getsource(base.__init__) for base in own if is_written(vars(base).get("__init__"))]
        members |= set(OWN_ATTRIBUTE.findall("".join(sources)))
    if issubclass(kind, Exception):
        members |= {f"is:{base}" for base in base_names(kind) - {name}}
    is_of_library = not kind.__module__.startswith(("ringhold.api.client", "ringhold.core"))
    has_constructor = is_of_library and any("__init__" in vars(base) for base in own)
    if dataclasses.is_dataclass(kind) or issubclass(kind, Exception) or name.endswith("Client") or has_constructor:
        surface[f"call {name}"] = parameter_words(kind.__init__, skipped=1)  # programs create no other objects
    return surface | {f"class {name}": members}


def is_written(function):
    return inspect.isfunction(function) and not inspect.unwrap(function).__code__.co_filename.startswith("<")


def parameter_words(function, skipped):
    """`2:value` can be given second or by name, `limit=None` has a default, `!2` and `!limit` are required."""
    words = {"async"} if inspect.iscoroutinefunction(function) else set()
    for position, parameter in enumerate([*inspect.signature(function).parameters.values()][skipped:], 1):
        if parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD):
            words.add("*" if parameter.kind is parameter.VAR_POSITIONAL else "**")
            continue
        is_positional = parameter.kind is not parameter.KEYWORD_ONLY
        if parameter.name.startswith("_") and not is_positional:
            continue  # programs do not name it
        if parameter.default is parameter.empty:
            words.add(f"!{position if is_positional else parameter.name}")
        name = parameter.name
        words.add(f"{position}:{name}" if is_positional else name)
        if parameter.default is not parameter.empty:
            default = repr(parameter.default).replace(" ", "")
            words.add(f"{name}={'<object>' if 'at0x' in default else default}")
    return {word for word in words if not any(other.startswith(f"{word}=") for other in words)}
