"""What `ringhold` imports, and the names that it exports."""

import inspect
import json
import subprocess
import sys

import pytest

import ringhold
import ringhold.api.client

HEAVY = ["aiohttp", "typer", "pydantic", "uhashring", "sqlitedict", "structlog", "rich"]


MODULES_MAX = 252
"""It stands for the time of the import, which depends on the machine."""

STANDARD_MODULES_MAX = {(3, 14): 130}
"""Those of the standard library, which each version of Python divides differently."""


def loaded_by(program: str) -> set[str]:
    """Returns the modules that a program loads in a new interpreter."""
    listing = (
        f"import sys, json; before = set(sys.modules)\n{program}\nprint(json.dumps([*sys.modules.keys() - before]))"
    )
    done = subprocess.run([sys.executable, "-c", listing], check=True, capture_output=True, text=True, timeout=60)
    return set(json.loads(done.stdout))


@pytest.mark.long
def test_importing_the_client_loads_little() -> None:
    """It loads no modules that only nodes and the command line need."""
    modules = loaded_by("import ringhold; ringhold.Client")
    assert not {*HEAVY, "cryptography", "ringhold.node", "ringhold.core.language.filters"} & modules
    assert "ringhold.api.client._async" not in modules
    standard = {name for name in modules if name.partition(".")[0] in sys.stdlib_module_names}
    assert len(modules - standard) <= MODULES_MAX
    assert len(standard) <= STANDARD_MODULES_MAX.get(sys.version_info[:2], len(standard))


@pytest.mark.long
def test_the_thread_that_opens_a_direct_connection_imports_nothing() -> None:
    """A fork would copy the lock of the module, and nobody would release it in the child."""
    program = """
import _thread, socket, ringhold
from ringhold.api.client._core.routing import KnownNode
with socket.socket() as refusing, ringhold.Client("127.0.0.1:1") as client:
    refusing.bind(("127.0.0.1", 0))
    client._sender.core.routing.nodes = {"127.0.0.1:1": KnownNode("c", "n", f"127.0.0.1:{refusing.getsockname()[1]}")}
    started = []
    _thread.start_new_thread = lambda *arguments: started.append(arguments)
    client._sender.connections._direct.take("127.0.0.1:1", 0.0)
    ((run, arguments),), before = started, set(sys.modules)
    run(*arguments)
"""
    assert loaded_by(program) == set()


@pytest.mark.long
def test_a_dataclass_needs_no_pydantic() -> None:
    """Only a program that has a pydantic model loads it."""
    model = "dataclasses.make_dataclass('A', [('a', int)])"
    program = f"import dataclasses, ringhold; a = ringhold.Client('localhost:1').collection({model}, prefix='a/')"
    assert "pydantic" not in loaded_by(f"{program}; a.codec.encode(a.model(1))")


@pytest.mark.long
def test_importing_the_package_does_not_load_grpc() -> None:
    """`python -m ringhold --help` must start fast."""
    for program in ["import ringhold", "import ringhold; ringhold.KeyNotFound"]:
        assert "grpc" not in loaded_by(program)


def test_every_name_of_the_package_exists() -> None:
    """Every name in `__all__` can be imported."""
    for name in ringhold.__all__:
        assert getattr(ringhold, name) is not None


def test_the_package_and_the_client_have_one_list_of_names() -> None:
    """It has every error, and no name of the package is another object than that of the client."""
    client, errors = ringhold.api.client, ringhold.api.errors
    assert ringhold.__all__ is client.__all__
    assert [name for name in client.__all__ if getattr(ringhold, name) is not getattr(client, name)] == []
    assert {kind.__name__ for kind in errors.CLASS_BY_REASON.values()} <= set(client.__all__)


def test_importing_a_package_of_the_product_does_not_load_the_client() -> None:
    """Python asks `ringhold` for the attribute first."""
    assert "ringhold.api.client" not in loaded_by("from ringhold import ring")


def test_a_name_that_was_used_is_not_searched_on_the_disk_again(monkeypatch: pytest.MonkeyPatch) -> None:
    """A program may write `ringhold.Set` for each record."""
    first = ringhold.Set
    monkeypatch.setattr(ringhold, "find_spec", lambda name: pytest.fail(f"{name} was searched"))
    assert ringhold.Set is first


def test_public_names_have_docstrings() -> None:
    """They are the reference of the manual. A dataclass without one has its signature instead."""
    found = {name: getattr(ringhold, name) for name in ringhold.__all__}
    public = {name: each for name, each in found.items() if inspect.isclass(each) or inspect.isfunction(each)}
    members = {
        f"{base.__name__}.{name}": member
        for kind in filter(inspect.isclass, public.values())
        for base in kind.__mro__
        if base.__module__.startswith("ringhold")
        for name, member in vars(base).items()
        if not name.startswith("_") and (inspect.isfunction(member) or isinstance(member, property))
    }
    docstrings = {name: each.__doc__ or "" for name, each in (public | members).items()}
    assert [name for name, text in docstrings.items() if not text or text.startswith(f"{name}(")] == []


@pytest.mark.long
def test_dir_lists_the_public_names() -> None:
    """Prompts can complete them before they are loaded."""
    program = "import sys, ringhold; sys.modules.update({f'has {name}': None for name in dir(ringhold)})"
    names = {name.removeprefix("has ") for name in loaded_by(program) if name.startswith("has ")}
    assert {name for name in names if not name.startswith("__")} == set(ringhold.__all__)
    assert "__version__" in names


def test_an_unknown_name_raises_attribute_error() -> None:
    """The same error as for any other module, also for a name that a private module has."""
    with pytest.raises(AttributeError, match="no attribute 'Nothing'"):
        ringhold.Nothing  # noqa: B018
    assert not any(hasattr(ringhold, name) for name in ("Code", "error_for", "results", "a.b"))
