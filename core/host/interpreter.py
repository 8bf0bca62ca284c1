"""The interpreter and the environment for a node that must import the same packages as this process."""

import os
import sys
from contextlib import suppress
from pathlib import Path

from .installation import PACKAGE

NEEDS_POSIX = "nodes need Linux or macOS. On Windows, use WSL"

PARENT_VARIABLES = (
    "RINGHOLD_",
    "PYTHONINSPECT",
    "PYTHONOPTIMIZE",
    "PYTHONWARNINGS",
    "PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION",
)
"""Prefixes of environment variables that would misconfigure a node, slow it down or keep it from starting."""


def python_executable() -> str:
    """Finds the interpreter, which `sys.executable` is not under hosts such as uWSGI. Raises FileNotFoundError."""
    own = Path(sys.executable or "")
    name = f"python{sys.version_info.major}.{sys.version_info.minor}"
    candidates = [Path(prefix, "bin", name) for prefix in (sys.exec_prefix, sys.base_exec_prefix)]
    if "python" in own.name.lower() and not getattr(sys, "frozen", False):
        candidates.insert(0, own)
    for candidate in candidates:
        if os.access(candidate, os.X_OK):
            return str(candidate)
    raise FileNotFoundError(f"a node needs a Python interpreter, but there is none at {candidates[0]}")


def node_environment() -> dict[str, str]:
    ignored = (*PARENT_VARIABLES, "PYTHON") if sys.flags.ignore_environment else PARENT_VARIABLES
    environment = {name: value for name, value in os.environ.items() if not name.startswith(ignored)}
    environment["PYTHONPATH"] = os.pathsep.join(import_path())
    environment["SSL_CERT_FILE"] = os.devnull  # or importing aiohttp reads all authorities twice, which takes 0.1 s
    return environment


def import_path() -> list[str]:
    """`sys.path`, reordered so that an application's `secrets.py` or `attr.py` hides no module that only nodes use."""
    entries = real_paths(*(each for each in sys.path if isinstance(each, str)))
    script = getattr(sys.modules.get("__main__"), "__file__", None) or ""
    application = set(real_paths(os.curdir, os.path.dirname(script)))
    if PACKAGE.name == "ringhold":  # else an import hook has found it, as in an editable install
        site = os.path.realpath(PACKAGE.parent)
        application.discard(site)
        if site not in entries:  # the application has changed `sys.path` or its directory since
            entries.insert(0, site)
    standard_library = os.path.realpath(os.path.dirname(os.__file__))
    return sorted(entries, key=lambda entry: (entry != standard_library, entry in application))


def real_paths(*paths: str) -> list[str]:
    """Resolves paths. It omits relative ones if the working directory has been deleted."""
    resolved = []
    for path in paths:
        with suppress(FileNotFoundError):
            resolved.append(os.path.realpath(path))
    return resolved
