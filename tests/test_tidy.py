"""Facts about the repository that can be checked. Wording and names are left to the reader."""

import ast
import configparser
import doctest
import importlib
import os
import re
import sys
import tomllib
from collections.abc import Container, Iterator
from dataclasses import dataclass
from functools import cache
from graphlib import CycleError, TopologicalSorter
from importlib.metadata import packages_distributions
from itertools import chain
from pathlib import Path

import pytest
from support.makefiles import MAKEFILES
from support.skips import allowed_patterns, unlisted

from ringhold import Reason
from ringhold.node.state.storage.opening import ROCKSDB_PYTHON_MAX

ROOT = Path(__file__).resolve().parent.parent
PRODUCT_FOLDERS = ("api", "core", "ring", "gossip", "node", "integrations", "testing")
CODE_FOLDERS = (*PRODUCT_FOLDERS, "tests", "benchmarks", "scripts", "examples", "ringhold-client")
GENERATED = ROOT / "api" / "proto"
BENCHMARK_RESULTS = ROOT / "benchmarks" / "results"
"""Benchmarks unpack earlier releases there."""
POSITIONAL_CONSTRUCTORS = {
    "api/backup/destination.py: BackupDestination",  # as version 0.2.0 has it
    "api/client/_async/client.py: AsyncClient",
    "api/client/_blocking/client.py: Client",
    "api/client/_core/batch.py: BatchCall",
    "api/client/_core/calls.py: Call",
    "api/client/_core/calls.py: MutationCall",
    "api/client/_core/calls.py: ReadCall",
    "api/client/_collections/indexes/definitions.py: Index",  # a dataclass that takes any number of fields
    "api/client/_core/retry_state.py: MutationRetryState",
    "integrations/langgraph/saver.py: RingholdSaver",
    "integrations/langgraph/store.py: RingholdStore",
    "node/server/http2/call.py: GrpcCall",
    "testing/local_cluster.py: LocalCluster",
}
"""Programs write `Client("host:port")`, `LocalCluster(3)` and, as with LangGraph's own, `RingholdSaver(client)`.

The others are created for each request, where names cost time."""
TEXT_SUFFIXES = {".py", ".md", ".proto", ".yaml", ".toml", ".cfg", ".txt", ".mk", ""}


def python_files(*folders: str) -> list[Path]:
    found = chain.from_iterable((ROOT / folder).rglob("*.py") for folder in folders)
    return sorted(path for path in found if {GENERATED, BENCHMARK_RESULTS}.isdisjoint(path.parents))


PRODUCT = [*sorted(ROOT.glob("*.py")), *python_files(*PRODUCT_FOLDERS)]
CODE = [*sorted(ROOT.glob("*.py")), *python_files(*CODE_FOLDERS)]
TESTS = [path for path in python_files("tests") if path.name.startswith("test_")]
PAGES = [
    *sorted(ROOT.glob("*.md")),
    *sorted((ROOT / "docs").rglob("*.md")),
    *ROOT.glob("examples/*/*.md"),
    ROOT / "tests" / "README.md",
    ROOT / "benchmarks" / "README.md",
]


def name_of(path: Path) -> str:
    return str(path.relative_to(ROOT))


@cache
def tree_of(path: Path) -> ast.Module:
    return ast.parse(path.read_text())


@cache
def nodes_of(tree: ast.Module) -> list[ast.AST]:
    return list(ast.walk(tree))


@pytest.fixture(scope="module", autouse=True)
def _release_trees() -> Iterator[None]:
    """The trees have millions of objects, which would slow down the garbage collector in later tests."""
    yield
    tree_of.cache_clear()
    nodes_of.cache_clear()


def trees(paths: list[Path]) -> Iterator[tuple[Path, ast.Module]]:
    for path in paths:
        yield path, tree_of(path)


def definitions(tree: ast.Module) -> list[ast.FunctionDef | ast.AsyncFunctionDef]:
    return [node for node in nodes_of(tree) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]


def core_files() -> list[Path]:
    """The modules that pyproject.toml's contract calls cores, as files; missing ones are left to import-linter."""
    contracts = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["importlinter"]["contracts"]
    modules = next(contract["source_modules"] for contract in contracts if contract["name"] == "cores do no I/O")
    places = [ROOT.joinpath(*module.split(".")[1:]) for module in modules]
    files = [place.with_suffix(".py") for place in places if place.with_suffix(".py").exists()]
    return sorted({*files, *chain.from_iterable(place.rglob("*.py") for place in places)})


@dataclass(frozen=True)
class Ban:
    """A pattern of source text that has a better form; `unless` lists files where it is right."""

    pattern: str
    instead: str
    unless: tuple[str, ...] = ()


SUPERVISORS = ("node/base/runtime/supervisor.py", "gossip/agent.py", "node/server/http2/call.py")
"""These catch every exception and report it. Gossip has its own, because it may not import the node's. A gRPC call
reports an exception of its handler to the client and the log, as grpc.aio does."""

REQUEST_BORDERS = (
    "node/server/dispatcher.py",
    "node/server/direct/connection.py",
    "node/server/grpc/services.py",
    "node/cluster/peers/exchange.py",
)
"""These pass every unexpected exception of a request to the supervisor, and answer the request."""

CALLBACKS = (
    "api/client/_transport/tokens.py",
    "_async/transactions.py",
    "_blocking/transactions.py",
    "_collections/_async/migrations.py",
    "_blocking/migrations.py",
    "_collections/checks.py",
    "integrations/celery/backend.py",
)
"""These call a function of the program. Its exception becomes the cause of the error of a call or a chord, or the
problem of a record, or is raised again unless it comes from a conflict."""

TASK_OWNERS = (
    *SUPERVISORS,
    "api/cli/",
    "api/bulk/",
    "node/cli/",
    "node/cluster/peers/network_transport.py",
    "node/cluster/peers/peer_websocket.py",
    "node/requests/router/scatter.py",
    "api/client/_async/connections.py",
)
"""These create tasks, and wait for all of them."""

LAZY_NAMES = ("__init__.py",)
"""These have the `__getattr__` of a package, which loads a name when a program first uses it."""

EVERYWHERE = [
    Ban(r"\b(TODO|FIXME|XXX)\b", "do it, or write down the decision not to"),
    Ban(r"\bissue \d", "state the reason in place"),
    Ban(r"\bNotImplementedError\b", "a Protocol for a contract; no stubs"),
    Ban(
        r"\bimport_module\(|\b__import__\(",
        "import statements",
        (*LAZY_NAMES, "api/cli/command_line.py", "tests/test_tidy.py", "tests/surface/"),
    ),
]
IN_PRODUCT = [
    Ban(
        r"\bexcept (Exception|BaseException)\b|\bexcept:", "typed errors", (*SUPERVISORS, *REQUEST_BORDERS, *CALLBACKS)
    ),
    Ban(r"contextlib\.suppress\(Exception|\bsuppress\(Exception", "typed errors; nothing is swallowed"),
    Ban(
        r"(?<![\w.])print\(", "a log event, or the console of api/cli", ("/cli/", "api/views/", "core/text/escaping.py")
    ),
    Ban(
        r"\btime\.(time|monotonic|perf_counter)\(",
        "Clock.now (P7)",
        (
            "node/base/runtime/clock.py",
            "/cli/",
            "api/backup/",
            "api/bulk/",
            "api/client/",
            "api/connecting/",
            "integrations/limits.py",  # limits counts by the wall clock
            "node/local/",
        ),
    ),
    Ban(
        r"\bdatetime\.(now|utcnow|today)\(",
        "Clock.now (P7)",
        ("node/logs.py", "node/base/tls/credentials.py", "integrations/langgraph/store.py"),
    ),
    Ban(r"\brandom\.(random|randint|randrange|choice|choices|sample|shuffle|uniform)\(", "the `rng` that was injected"),
    Ban(r"\basyncio\.wait\(", "TaskGroup or asyncio.timeout: they lose no exception", ("node/cli/processes.py",)),
    Ban(r"\basyncio\.wait_for\(", "asyncio.timeout"),
    Ban(r"\bget_event_loop\(", "asyncio.get_running_loop"),
    Ban(r"\basyncio\.(create_task|ensure_future)\(", "Supervisor.spawn: it reports a task that fails", TASK_OWNERS),
    Ban(r"\bjson_format\b", "typed fields: json_format on input from the network takes any depth"),
    Ban(r"\bimport pickle\b|\bpickle\.|\bimport marshal\b", "protobuf"),
    Ban(
        r"\bos\.fork\(|\bmultiprocessing\b",
        "subprocess: grpc does not survive a fork",
        ("node/local/__main__.py", "testing/pytest_plugin.py"),  # the plugin only prepares the workers of a test
    ),
    Ban(r"\bshell=True", "a list of arguments"),
    Ban(r"\bouter_stack=True", "outer_stack=False: it walks the stack at every call"),
]
BUT_FOR_TESTS = [
    Ban(
        r"\binsecure_channel\(|grpc\.keepalive_time",
        "what core/wire/channels.py has",
        ("core/wire/channels.py",),
    ),
    Ban(r"\burlopen\(|\btrust_env\b", "an opener without proxies: addresses of nodes are meant as they are"),
]
IN_CORES = [
    Ban(r"\basync def\b|\bawait\b", "return an effect; the shell awaits"),
    Ban(r"(?<![\w.])hash\(", "xxhash: hash() of bytes differs from process to process"),
    Ban(r"\bos\.environ\b|(?<![\w.])open\(", "take it as an argument"),
]
IN_TESTS = [
    # In these, the length of an outage and the pace of a workload are part of the scenario.
    Ban(
        r"\btime\.sleep\(",
        "poll for the condition",
        ("grpc/test_grpclib.py", "kubernetes/test_scaling.py", "monitoring/test_monitoring.py"),
    ),
    Ban(r"\basyncio\.sleep\((?!0\))", "poll for the condition", ("grpc/test_floods.py",)),
    Ban(r"\bunittest\b", "a fake from beside the Protocol"),
]


def violations(files: list[Path], bans: list[Ban]) -> list[str]:
    found = []
    for path in files:
        name, text = name_of(path), path.read_text()
        for ban in bans:
            if path == Path(__file__).resolve() or any(part in name for part in ban.unless):
                continue
            # Much faster than line by line, above all if the pattern starts with a literal.
            if re.search(ban.pattern.removeprefix(r"\b"), text):
                lines = [(at, line) for at, line in enumerate(text.splitlines(), 1) if re.search(ban.pattern, line)]
                found += [f"{name}:{at}: {line.strip()}  ->  {ban.instead}" for at, line in lines]
    return found


def test_nothing_is_unfinished() -> None:
    """No file of code, text or configuration has a stub or an open note."""
    builds = [ROOT / name for name in (*MAKEFILES, "Dockerfile")]
    texts = [path for path in [*PAGES, *ROOT.glob("[!.]*.*"), *builds] if path.is_file()]
    protos = list((ROOT / "api").rglob("*.proto"))
    readable = {path for path in [*CODE, *texts, *protos] if path.suffix in TEXT_SUFFIXES}
    assert violations(sorted(readable), EVERYWHERE) == []


def test_the_product_uses_what_we_agreed_on() -> None:
    """Product code uses the clock, the supervisor, typed errors and the log, not what they replace."""
    assert violations(PRODUCT, IN_PRODUCT) == []


ONE_WAY_TO_PAUSE = [
    Ban(
        r"\bGenerator\[",
        "Sliced",
        # The generators of the last two wait for the network. They don't pause a computation.
        unless=(
            "core/language/slicing.py",
            "node/cluster/peers/peer_websocket.py",
            "node/server/http2/header_frames.py",
        ),
    ),
    Ban(
        r"(?m)^\w*(SLICE|PER_PAUSE|PER_YIELD|PER_STEP)\w*(: \w+)? = (?!.*\bWORK_PER_S)",
        "a price, with Slice.spend or per_slice",
        unless=("core/language/slicing.py", "node/base/runtime/slices.py"),
    ),
    Ban(r"yield (\w+\()?(WORK_PER_SLICE|SLICE_WORK_MAX)\b", "the work that was done, or NEEDS_PAUSE"),
    Ban(r"\b(Slice|IterationSlice|with_pauses)\(.*(work|seconds)_max=\d", "a multiple of WORK_PER_SLICE"),
]
"""tests/unit/node/base/runtime/test_slices.py finds generators that are driven by hand."""


def test_a_node_has_one_way_to_pause() -> None:
    """It has one kind of generator, and every size of a slice follows from one budget."""
    assert violations(python_files("node", "core"), ONE_WAY_TO_PAUSE) == []


@pytest.mark.parametrize(
    "line", ["Steps = Generator[Step, None, None]", "ROWS_PER_SLICE = 32", "yield WORK_PER_SLICE", "Slice(work_max=9)"]
)
def test_another_way_to_pause_is_found(line: str) -> None:
    assert sum(bool(re.search(ban.pattern, f"\n{line}")) for ban in ONE_WAY_TO_PAUSE) == 1


def test_reasons_are_members_of_the_enum() -> None:
    """The product writes `Reason.NO_QUORUM`, in which mypy finds a typo. Other things may have the same names."""
    homonyms = {
        "api/errors.py",
        "api/views/moves.py",
        "core/wire/declared_indexes.py",
        "node/control/admin/cluster_health.py",
        "node/control/admin/health_advice.py",
    }
    written = [
        f"{name_of(path)}:{node.lineno}: {node.value}"
        for path, tree in trees([path for path in PRODUCT if name_of(path) not in homonyms])
        for node in nodes_of(tree)
        if isinstance(node, ast.Constant) and node.value in Reason.__members__
    ]
    assert written == []


def client_types_in(tree: ast.Module) -> list[ast.stmt]:
    """A client creates its views and recipes, and they hold it. So they may name its class, for type checkers only."""
    branches = [each for each in tree.body if isinstance(each, ast.If) and ast.unparse(each.test) == "TYPE_CHECKING"]
    allowed = re.compile(r"from (\.\.\._async|\.\.\._blocking)?\.client import (Async)?Client")
    return [each for branch in branches for each in branch.body if allowed.fullmatch(ast.unparse(each))]


def imports_of(module: str, tree: ast.Module, modules: Container[str]) -> set[str]:
    """Which `modules` are imported anywhere in one. A package is named with its `__init__`."""
    found = set()
    exempt = client_types_in(tree) if module.startswith("ringhold.api.client.") else []
    for node in nodes_of(tree):
        if isinstance(node, ast.ImportFrom) and node not in exempt:
            base = ".".join([*(module.split(".")[: -node.level] if node.level else ()), *filter(None, [node.module])])
            for alias in node.names:
                meanings = (f"{base}.{alias.name}", f"{base}.{alias.name}.__init__", base, f"{base}.__init__")
                found.add(next((each for each in meanings if each in modules), ""))
    return found - {""}


def circle_in(modules: dict[str, ast.Module]) -> list[str]:
    try:
        TopologicalSorter({name: imports_of(name, tree, modules) for name, tree in modules.items()}).prepare()
    except CycleError as error:
        return list(error.args[1])
    return []


def test_imports_form_no_circle() -> None:
    """No module of the product needs one that needs it, also not in a function or only for type checkers."""
    modules = {f"ringhold.{name_of(path)[:-3].replace('/', '.')}": tree for path, tree in trees(PRODUCT)}
    del modules["ringhold.__init__"]  # it only offers names, and others take its `__version__`
    assert circle_in(modules) == []


def test_a_circle_of_imports_is_found() -> None:
    """Through a package, a function and a branch for type checkers."""
    sources = {"a.b": "def f():\n    from .c import C", "a.c.__init__": "from . import d", "a.c.d": ""}
    assert circle_in({name: ast.parse(text) for name, text in sources.items()}) == []
    sources["a.c.d"] = "if TYPE_CHECKING:\n    from ..b import f"
    assert set(circle_in({name: ast.parse(text) for name, text in sources.items()})) == set(sources)


def private_client_members_in(tree: ast.Module) -> list[str]:
    private = [each for each in nodes_of(tree) if isinstance(each, ast.Attribute) and re.match("_[a-z]", each.attr)]
    return [ast.unparse(each) for each in private if ast.unparse(each.value).endswith("client")]


def test_the_client_class_is_only_a_facade() -> None:
    """Other modules use its public methods, or the sender below it."""
    found = {name_of(path): used for path, tree in trees(PRODUCT) if (used := private_client_members_in(tree))}
    assert {Path(name).name for name in found} == {"sender.py", "redirects.py"}
    assert set(chain(*found.values())) == {"client._sender"}


def test_connections_are_opened_without_proxies() -> None:
    """A proxy in the environment is meant for the web; benchmarks and scripts run behind one, too."""
    assert violations([*PRODUCT, *python_files("benchmarks", "scripts")], BUT_FOR_TESTS) == []


def test_cores_neither_wait_nor_guess() -> None:
    """A core has no coroutine, no open file and no hash that differs between processes."""
    assert violations(core_files(), IN_CORES) == []


def test_tests_poll_and_never_sleep() -> None:
    """No test waits for a fixed time or patches what a fake can replace."""
    assert violations(TESTS, IN_TESTS) == []


def parameters(function: ast.FunctionDef | ast.AsyncFunctionDef) -> list[str]:
    """The names of the parameters, without `self` and `cls`."""
    arguments = function.args
    named = [each.arg for each in (*arguments.posonlyargs, *arguments.args, *arguments.kwonlyargs)]
    return [name for name in named if name not in {"self", "cls"}]


def is_exception(kind: ast.ClassDef) -> bool:
    return any(ast.unparse(base).endswith(("Exception", "Error")) for base in kind.bases)


def test_constructors_take_their_parameters_by_name() -> None:
    """An `__init__` with three or more parameters is keyword-only.

    This holds for the parts of the product, which are connected in one place. Values may be positional: dataclasses,
    named tuples, exceptions, and POSITIONAL_CONSTRUCTORS.
    """
    positional = {
        f"{name_of(path)}: {kind.name}"
        for path, tree in trees(PRODUCT)
        for kind in nodes_of(tree)
        if isinstance(kind, ast.ClassDef) and not is_exception(kind)
        for function in kind.body
        if isinstance(function, ast.FunctionDef) and function.name == "__init__"
        if len(parameters(function)) >= 3 and len(function.args.posonlyargs + function.args.args) > 1
    }
    assert positional == POSITIONAL_CONSTRUCTORS


def test_setup_cfg_lists_every_package() -> None:
    """Every folder of the product with a Python file or a contract in it is in setup.cfg, and nothing else is."""
    setup = configparser.ConfigParser()
    setup.read(ROOT / "setup.cfg")
    listed = setup["options"]["packages"].split()
    folders = {path.parent for folder in PRODUCT_FOLDERS for path in (ROOT / folder).rglob("*.py")}
    packages = {".".join(("ringhold", *folder.relative_to(ROOT).parts)) for folder in folders}
    assert sorted(listed) == sorted({"ringhold", *packages})


def test_packages_have_an_init_module() -> None:
    """Every package of the product has an `__init__.py`."""
    folders = {path.parent for folder in PRODUCT_FOLDERS for path in (ROOT / folder).rglob("*.py")}
    assert sorted(name_of(folder) for folder in folders if not (folder / "__init__.py").exists()) == []


def test_the_root_holds_two_modules() -> None:
    """The repository's root is the package: any other module there would ship."""
    assert sorted(path.name for path in ROOT.glob("*.py")) == ["__init__.py", "__main__.py"]


def imported_names(tree: ast.Module) -> set[str]:
    """First parts of the absolute imports of a module."""
    plain = {alias.name for node in nodes_of(tree) if isinstance(node, ast.Import) for alias in node.names}
    froms = {node.module for node in nodes_of(tree) if isinstance(node, ast.ImportFrom) and not node.level}
    return {name.split(".")[0] for name in plain | froms if name}


def normalised(distribution: str) -> str:
    return distribution.lower().replace("_", "-")


def test_imported_distributions_are_required() -> None:
    """What the product imports from elsewhere is required by setup.cfg, not only by something that it requires."""
    setup = configparser.ConfigParser()
    setup.read(ROOT / "setup.cfg")
    listed = [setup["options"]["install_requires"], *setup["options.extras_require"].values()]
    required = {normalised(re.split(r"[<>=]", line)[0]) for text in listed for line in text.split()}
    imported = {name for _, tree in trees(PRODUCT) for name in imported_names(tree)}
    foreign = imported - sys.stdlib_module_names - {"ringhold"}
    owners = packages_distributions()
    owners.setdefault("rocksdict", ["rocksdict"])  # not installed on Python 3.15
    assert sorted(name for name in foreign if not required.intersection(map(normalised, owners.get(name, [])))) == []


INTERNALS = {
    "api/bulk/workbook_reader.py": "openpyxl",
    "api/bulk/xlsx.py": "openpyxl",
    "api/cli/command_line.py": "typer",
    "api/client/_collections/schema/models.py": "pydantic",
    "api/client/_collections/schema/encodings.py": "pydantic",
    "integrations/celery/backend.py": "celery",
    "node/process/pure_protobuf.py": "protobuf",
    "node/server/admission/field_count.py": "protobuf",
    "node/server/http_connections.py": "aiohttp",
    "node/state/storage/rocksdb/table_writer.py": "rocksdict",
    "node/state/storage/rocksdb/views.py": "rocksdict",
    "node/state/storage/sqlite/connections.py": "sqlitedict",
}
"""Files that rely on private or undocumented parts of a dependency."""
EXTENDS_ASYNCIO = {
    "node/base/runtime/event_loop.py",
    "node/server/http_connections.py",
    "node/server/tls_connections.py",
}
"""The first has a fallback. Tests with TLS cover the others."""
USES_OWN_INTERNALS = {
    "core/language/aggregates/results.py",
    "api/connecting/redirects.py",
    "core/wire/status.py",
    "api/backup/restore_plans.py",
    "api/backup/restoring.py",
    "api/bulk/export_pages.py",
    "api/cli/commands/planned_queries.py",
    "api/cli/shell/completion.py",
}
"""The private members that these use are those of Ringhold's client, not of a dependency."""


def test_internals_of_dependencies_are_bounded() -> None:
    """setup.cfg has an upper bound for each dependency whose internals the product uses."""
    private = re.compile(
        r"noqa:.*SLF001|__mro__|^\s*(from|import) (?!ringhold)\w[\w.]*(\._|\.internal\b| import _)", re.MULTILINE
    )
    allowed = INTERNALS.keys() | EXTENDS_ASYNCIO | USES_OWN_INTERNALS
    assert {name_of(path) for path in PRODUCT if private.search(path.read_text())} <= allowed
    bounded = re.findall(r"^ +([\w-]+)>=.*,<", (ROOT / "setup.cfg").read_text(), re.MULTILINE)
    assert set(INTERNALS.values()) <= set(bounded)


def heading_anchors(page: str) -> set[str]:
    headings = re.findall(r"^#+ +(.+)$", page, re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).strip().replace(" ", "-") for heading in headings}


def broken_links(page: Path) -> list[str]:
    prose = re.sub(r"```.*?```", "", page.read_text(), flags=re.DOTALL)
    links = re.findall(r"\[[^\]]*\]\(([^)\s]+)\)", prose)
    return [
        link for link in links if not link.startswith(("http://", "https://", "mailto:")) and not resolves(page, link)
    ]


def resolves(page: Path, link: str) -> bool:
    path, _, anchor = link.partition("#")
    target = page.parent / path if path else page
    return target.exists() and (not anchor or anchor in heading_anchors(target.read_text()))


@pytest.mark.parametrize("page", PAGES, ids=name_of)
def test_links_resolve(page: Path) -> None:
    """Every relative link of a page leads to a file, and its anchor to a heading."""
    assert broken_links(page) == []


def test_pages_named_in_code_exist() -> None:
    """A page that code, a contract or a manifest sends the reader to exists, and so does the section in quotes."""
    files = [*CODE, *(ROOT / "api").rglob("*.proto"), *(ROOT / "manifests").rglob("*.yaml")]
    mention = re.compile(r'\b(docs/[\w/-]+\.md)\b(?:,\s+"([A-Z][^"]+)")?')
    missing = [
        (name_of(path), page, section)
        for path in files
        for page, section in mention.findall(path.read_text())
        if not (ROOT / page).exists() or (section and f"# {section}\n" not in (ROOT / page).read_text())
    ]
    assert missing == []


def test_an_operation_stands_in_the_files_that_contributing_lists() -> None:
    """Traced with Touch: at most 13 hand-written files. The recipe of locks and the integrations only call it."""
    table = (ROOT / "CONTRIBUTING.md").read_text().partition("Follow `Touch`")[2].split("\n\n")[1]
    listed = re.findall(r"^\| `([^`]+)`", table, re.MULTILINE)
    generated = {
        path
        for path in PRODUCT
        if (path.parent.parent / "_async" / path.name).exists() and path.parent.name == "_blocking"
    }
    files = {*PRODUCT, *(ROOT / "api").rglob("*.proto"), ROOT / "scripts" / "openapi.py"} - generated
    named = {name_of(path) for path in files if re.search(r"Touch|TOUCH|(\b|_)touch(\b|_)", path.read_text())}
    callers = {"api/client/_async/recipes.py", *(name for name in named if name.startswith("integrations/"))}
    callers.add("api/client/_core/calls.py")  # it lets the renewals of locks pass the window
    callers.add("api/client/_core/long_batch.py")  # it sends one as a marker
    callers.add("api/client/_core/checked_operations.py")  # it knows that one is small
    callers.add("api/client/_core/outside_calls.py")  # it is the one write that causes no conflict
    assert sorted(named - callers) == sorted(listed)
    assert len(listed) <= 14


def product_modules() -> list[str]:
    return [
        ".".join(("ringhold", *path.relative_to(ROOT).with_suffix("").parts))
        for path in PRODUCT
        if ">>>" in path.read_text()
    ]


@pytest.mark.parametrize("module", product_modules())
def test_examples_of_docstrings_hold(module: str) -> None:
    """Every example in a docstring of the product gives what it says."""
    results = doctest.testmod(importlib.import_module(module))
    assert results.attempted > 0
    assert results.failed == 0


def test_ci_runs_the_same_commands() -> None:
    """CI installs the tools of the tests, runs targets that a developer can run, and nothing of its own."""
    script = ROOT / ".ci" / "run"
    targets = re.findall(r"^make (\S+)", script.read_text(), re.MULTILINE)
    assert targets == ["test-tools", "test", "test-other-python", "test-long"]
    assert os.access(script, os.X_OK)


def test_ci_covers_the_oldest_and_the_newest_python() -> None:
    """The oldest has RocksDB, and is the one in .python-version. The workflow provides both."""
    supported = re.findall(r"Python :: (3\.\d+)", (ROOT / "setup.cfg").read_text())
    used = re.findall(r"\(find_python (.+)\)", (ROOT / ".ci" / "run").read_text())
    assert used == [supported[0], supported[-1]]
    assert used[0] == "{}.{}".format(*ROCKSDB_PYTHON_MAX) == (ROOT / ".python-version").read_text().strip()
    workflow = (ROOT / ".github" / "workflows" / "ci.yml").read_text()
    assert re.findall(r"^ +(3\.\d+)$", workflow, re.MULTILINE) == used


def test_ci_runs_the_test_command_of_the_readme() -> None:
    """The README's first block has the demo and one test command, which CI runs as it stands there."""
    first = (ROOT / "README.md").read_text().split("```")[1]
    commands = [line.partition("#")[0].strip() for line in first.splitlines()]
    (tests,) = [command for command in commands if "test" in command]
    assert "make demo" in commands
    assert tests in (ROOT / ".ci" / "run").read_text().splitlines()


def test_an_allowed_skip_needs_a_reason() -> None:
    """A line of allowed_skips.txt without a reason is an error, and a listed test covers no other."""
    patterns = allowed_patterns("# note\n\ntests/unit/test_a.py::test_x[rocksdb] : needs a tmpfs\n")
    assert unlisted(["tests/unit/test_a.py::test_x[rocksdb]", "tests/unit/test_a.py::test_xr"], patterns) == [
        "tests/unit/test_a.py::test_xr"
    ]
    with pytest.raises(ValueError, match="reason"):
        allowed_patterns("tests/unit/test_a.py")
