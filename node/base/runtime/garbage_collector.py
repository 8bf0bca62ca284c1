"""Settings of Python's garbage collector. Imports and requests create many objects, and few reference cycles."""

import gc

YOUNG_OBJECTS_MAX = 20_000
"""New objects between two collections of the youngest generation. With Python's default, 700, the collections take
10 % of the time of a batch, and of a command's imports."""


def collect_rarely() -> None:
    gc.set_threshold(YOUNG_OBJECTS_MAX, 20, 50)


def skip_final_collections() -> None:
    """Keep Python from searching all objects for cycles as it exits, which takes a tenth of a short command's time."""
    gc.freeze()


def freeze_existing_objects() -> None:
    """Exclude all objects that are in use now, such as modules, from later collections."""
    gc.collect(0)  # imports leave hardly any older garbage, and a full collection takes a tenth of a node's start
    gc.freeze()
