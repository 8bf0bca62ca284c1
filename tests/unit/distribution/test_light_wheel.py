"""The wheel `ringhold-client` has all that its modules import. `make dist-test` installs it and runs it."""

import ast
import configparser
import os
import subprocess
import sys
import zipfile
from collections.abc import Iterator
from fnmatch import fnmatchcase
from importlib.metadata import Distribution, distribution
from importlib.util import resolve_name
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from ringhold.core.host.installation import imports_of_extra, install_advice, version_conflict

ROOT = Path(__file__).resolve().parents[3]
PLACEHOLDERS = {"ringhold.node", "ringhold.gossip", "ringhold.api.cli", "ringhold.api.views"}
NEED_NODES = {"ringhold.__main__", "ringhold.testing.local_cluster"}
"""Importing them reaches a placeholder, which says what to install."""
OPTIONAL = {
    "ringhold.api.backup.s3": {"boto3", "botocore", "urllib3"},
    "ringhold.api.bulk.parquet*": {"pyarrow"},
    "ringhold.api.bulk.workbook_reader": {"openpyxl"},
    "ringhold.api.bulk.xlsx": {"openpyxl"},
    "ringhold.core.host.grpc_exporter": {"opentelemetry"},
    "ringhold.core.host.tracing": {"opentelemetry"},
    "ringhold.api.client._core.traced_calls": {"opentelemetry"},
    "ringhold.api.client._collections.writes.edits": {"pydantic"},
    "ringhold.api.client._collections.schema.encodings": {"pydantic_core"},
    "ringhold.api.client._collections.schema.plain_models": {"pydantic"},
    "ringhold.testing.pytest_plugin": {"pytest"},
}
"""Libraries that a module loads only if the program has an extra, or uses them itself."""


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with the files of the wheel."""
    folder = tmp_path_factory.mktemp("light")
    build = "import sys, setuptools.build_meta as backend; backend.build_wheel(sys.argv[1])"
    subprocess.run([sys.executable, "-c", build, folder], cwd=ROOT / "ringhold-client", check=True)
    (wheel,) = folder.glob("*.whl")
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(folder / "site")
    return folder / "site"


def metadata_in(site: Path) -> Distribution:
    return Distribution.at(next(site.glob("*.dist-info")))


def top_names(installed: Distribution) -> set[str]:
    """The top-level modules of the requirements of a distribution, without its extras."""
    required = [each.name for each in map(Requirement, installed.requires) if each.marker is None]
    return {path.parts[0].removesuffix(".py") for name in required for path in distribution(name).files}


def modules_in(site: Path) -> dict[str, Path]:
    return {
        ".".join(path.relative_to(site).with_suffix("").parts).removesuffix(".__init__"): path
        for path in site.rglob("*.py")
    }


def imports_in(module: str, path: Path) -> Iterator[str]:
    """All modules that it imports, also in functions. The repository tells which names after `import` are modules."""
    package = module if path.stem == "__init__" else module.rpartition(".")[0]
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            yield (base := resolve_name("." * node.level + (node.module or ""), package))
            top, *below = base.split(".")
            for alias in node.names if top == "ringhold" else ():
                place = ROOT.joinpath(*below, alias.name)
                if place.is_dir() or place.with_suffix(".py").exists():
                    yield f"{base}.{alias.name}"


def missing_imports(site: Path, modules: dict[str, Path]) -> list[str]:
    shipped = modules_in(site).keys() - PLACEHOLDERS
    available = sys.stdlib_module_names | top_names(metadata_in(site))
    only_with_nodes = top_names(distribution("ringhold")) - available

    def is_there(module: str, imported: str) -> bool:
        top = imported.partition(".")[0]
        if top == "ringhold":
            return imported in shipped or (module in NEED_NODES and imported.startswith("ringhold.node."))
        if module.startswith("ringhold.integrations."):  # its extra installs its framework, with what that requires
            return top not in only_with_nodes
        return top in available or any(top in OPTIONAL[each] for each in OPTIONAL if fnmatchcase(module, each))

    return [
        f"{module} imports {imported}"
        for module, path in modules.items()
        for imported in imports_in(module, path)
        if not is_there(module, imported)
    ]


def run_python(site: Path, *arguments: str) -> "subprocess.CompletedProcess[str]":
    environment = {**os.environ, "PYTHONPATH": str(site)}
    command = [sys.executable, *arguments]
    return subprocess.run(command, cwd=site, env=environment, capture_output=True, text=True, check=False)


@pytest.mark.long
def test_it_has_what_it_imports(site: Path) -> None:
    """Its modules import only each other, the standard library and its requirements."""
    modules = modules_in(site)
    assert {"ringhold.api.client", "ringhold.api.bulk", "ringhold.integrations"} <= modules.keys()
    assert missing_imports(site, modules) == []


@pytest.mark.long
@pytest.mark.parametrize(
    ("source", "missing"),
    [
        ("def f():\n    import structlog", "structlog"),
        ("from ..ring import hashing, placement", "ringhold.ring.placement"),
        ("from .cli import Commands", "ringhold.api.cli"),
    ],
)
def test_a_missing_import_is_found(site: Path, tmp_path: Path, source: str, missing: str) -> None:
    """A library of nodes, a module that is left out of its package, and a placeholder."""
    (tmp_path / "new.py").write_text(source)
    assert missing_imports(site, {"ringhold.api.new": tmp_path / "new.py"}) == [f"ringhold.api.new imports {missing}"]


def test_shared_files_are_equal(site: Path) -> None:
    """So both wheels can be installed. Only placeholders are its own, and each has the name of a package."""
    files = [path.relative_to(site / "ringhold") for path in (site / "ringhold").rglob("*.py")]
    own = {path for path in files if not (ROOT / path).exists()}
    assert {".".join(("ringhold", *path.with_suffix("").parts)) for path in own} == PLACEHOLDERS
    assert all((ROOT / path.with_suffix("") / "__init__.py").exists() for path in own)
    assert all((site / "ringhold" / path).read_bytes() == (ROOT / path).read_bytes() for path in {*files} - own)


def test_extras_are_those_of_the_whole(site: Path) -> None:
    """Except for those of nodes and the demo."""
    setup = configparser.ConfigParser()
    setup.read(ROOT / "setup.cfg")
    extras = set(metadata_in(site).metadata.get_all("Provides-Extra"))
    assert extras == set(setup["options.extras_require"]) - {"rocksdb", "demo"}


def test_stubs_are_as_old_as_its_lower_bound(site: Path) -> None:
    """protobuf does not support generated code that is newer than itself."""
    (protobuf,) = [each for each in map(Requirement, metadata_in(site).requires) if each.name == "protobuf"]
    (lowest,) = [each.version for each in protobuf.specifier if each.operator == ">="]
    stubs = list(site.rglob("*_pb2.py"))
    assert stubs
    assert [path.name for path in stubs if f"# Protobuf Python Version: {lowest}\n" not in path.read_text()] == []


@pytest.mark.long
def test_it_says_what_to_install(site: Path) -> None:
    """For the command, for a cluster in a test, and for an extra."""
    remedy = f"uninstall it, and run `pip install .` in a clone of Ringhold {metadata_in(site).version}"
    advice = f"ringhold-client has no nodes and commands: {remedy}\n"
    command = run_python(site, "-m", "ringhold", "status")
    assert (command.returncode, command.stderr) == (1, f"ringhold: {advice}")
    assert run_python(site, "-c", "from ringhold.testing import LocalCluster").stderr.endswith(advice)
    without_version = advice.rpartition(" ")[0]
    assert without_version in run_python(site, "-c", "import ringhold; ringhold.Client.local('data')").stderr
    extra = run_python(site, "-c", "from ringhold.core.host.installation import *; print(install_advice('xlsx'))")
    assert extra.stdout == "run `pip install './ringhold-client[xlsx]'` in a clone of Ringhold\n"
    assert install_advice("xlsx") == "run `pip install '.[xlsx]'` in a clone of Ringhold"


def test_a_missing_module_names_its_extra() -> None:
    """The error keeps the name of the module."""
    advice = r"No module named 'absent_host': run `pip install '\.\[host\]'` in a clone of Ringhold"
    with pytest.raises(ModuleNotFoundError, match=advice) as caught, imports_of_extra("host"):
        import absent_host  # noqa: F401
    assert caught.value.name == "absent_host"


@pytest.mark.parametrize(
    ("installed", "is_conflict"),
    [
        (["ringhold-0.2.0", "ringhold_client-0.3.0"], True),
        (["ringhold-0.2.0", "ringhold_client-0.2.0"], False),
        (["ringhold-0.2.0", "ringhold_other-0.3.0"], False),
        ([], False),
    ],
)
def test_different_versions_conflict(tmp_path: Path, installed: list[str], is_conflict: bool) -> None:
    """A node must not run with the files of two versions."""
    for name in installed:
        (tmp_path / f"{name}.dist-info").mkdir()
    assert (version_conflict(tmp_path) is not None) == is_conflict
