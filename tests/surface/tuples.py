"""The items of the public named tuples. A program that unpacks one breaks if it gains an item."""

from importlib import import_module
from importlib.util import find_spec

MODULES = ("ringhold", "ringhold.api.client", "ringhold.api.backup", "ringhold.api.bulk", "ringhold.testing")


def tuple_surface():
    """All items are one word, so that any change loses it."""
    surface = {}
    for module in map(import_module, filter(find_spec, MODULES)):
        for name in getattr(module, "__all__", ()):
            member = getattr(module, name)
            if isinstance(member, type) and issubclass(member, tuple) and hasattr(member, "_fields"):
                surface[f"tuple {name}"] = {",".join(member._fields)}
    return surface
