"""Lists the names that `ringhold` offers to programs today. `make public-names` writes them to public_names.txt."""

import inspect
import typing
from pathlib import Path

import ringhold

from .facts import text_of
from .python_api import class_surface

FILE = Path(__file__).with_suffix(".txt")
HEADER = "# The public names of ringhold, with members and arguments. Written by `make public-names`.\n"


def argument_names(function):
    """With the keys of `**options: Unpack[…]`, also those that only an overload names."""
    names = set()
    for form in (function, *typing.get_overloads(function)):
        for parameter in inspect.signature(form).parameters.values():
            if typing.get_origin(parameter.annotation) is typing.Unpack:
                (options,) = typing.get_args(parameter.annotation)
                names |= options.__optional_keys__
            elif parameter.kind is not parameter.VAR_KEYWORD:
                names.add(parameter.name)
    return names - {"self"}


def member_names(name, kind):
    words = {word.partition("=")[0] for word in class_surface(name, kind)[f"class {name}"]}
    return {word for word in words if not word.startswith(("_", "is:"))}


def present_names():
    """Without the members of a class for asyncio, from which its twin is generated."""
    surface = {name: set() for name in dir(ringhold) if not name.startswith("_")}
    for name in list(surface):
        public = getattr(ringhold, name)
        if inspect.isfunction(public):
            surface[name] = argument_names(public)
        elif inspect.isclass(public) and not name.startswith("Async"):
            surface[name] = member_names(name, public)
            for member in surface[name]:
                if inspect.isfunction(method := inspect.getattr_static(public, member, None)):
                    surface[f"{name}.{member}"] = argument_names(method)
    return surface


if __name__ == "__main__":
    FILE.write_text(HEADER + text_of(present_names()))
