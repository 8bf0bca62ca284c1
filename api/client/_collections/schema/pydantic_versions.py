"""Refuses a model that needs a version of pydantic which collections do not support.

Collections read pydantic's schemas, decorators and object state, so they need the versions in setup.cfg.
`ringhold-client` does not require pydantic, and must run beside any version in an application that stores no pydantic
model. The check therefore looks at the model, and not only at what is installed.
"""

import re
import sys
from contextlib import suppress
from typing import Any

from typing_extensions import is_typeddict

from .models import annotation_parts, current_fields, is_model, is_pydantic, is_pydantic_dataclass, plain_class

OLDEST = (2, 12)
NEXT_MAJOR = (3, 0)
REQUIREMENT = "pydantic>=2.12,<3"


def check_pydantic_version(model: Any) -> None:
    """Raises ImportError if `model`, or a class within it, belongs to a pydantic that is too old or too new."""
    installed = str(getattr(sys.modules.get("pydantic"), "VERSION", ""))
    if not installed or OLDEST <= tuple(map(int, re.findall(r"\d+", installed)[:2])) < NEXT_MAJOR:
        return
    if _uses_pydantic(model):
        raise ImportError(
            f"a collection of {model.__name__} needs pydantic 2.12 or a later 2.x, but {installed} is installed: "
            f"run `pip install '{REQUIREMENT}'`",
            name="pydantic",
        )


def _uses_pydantic(model: Any) -> bool:
    kinds = [model]
    for kind in kinds:
        is_version_1 = isinstance(kind, type) and hasattr(kind, "parse_raw")
        if is_pydantic(kind) or is_pydantic_dataclass(kind) or is_version_1:
            return True
        if is_model(kind) or is_typeddict(kind):
            with suppress(NameError):  # it may refer to a class that is defined later
                parts = [part for each in current_fields(kind).values() for part in annotation_parts(each.annotation)]
                kinds += [each for each in map(plain_class, parts) if isinstance(each, type) and each not in kinds]
    return False
