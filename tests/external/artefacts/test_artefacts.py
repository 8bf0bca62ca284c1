"""Installs each file of dist/ outside of the clone, and runs it. `make dist-test` runs this; `make test` does not."""

import hashlib
import json
import re
import subprocess
import sys
import tarfile
import zipfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from external.artefacts.environments import Environment
from support.node_certificates import certificates
from support.nodes import node_processes, running_nodes
from support.ports import free_ports

from ringhold import Client, Tls
from scripts.proto import suitable_interpreter
from scripts.release import CHECKSUMS, DIST, ROOT, image_builder, version_of

VERSION = version_of(ROOT)
WHEEL = DIST / f"ringhold-{VERSION}-py3-none-any.whl"
LIGHT_WHEEL = DIST / f"ringhold_client-{VERSION}-py3-none-any.whl"
SDIST = DIST / f"ringhold-{VERSION}.tar.gz"
IMAGE = DIST / f"ringhold-image-{VERSION}.tar"
GIT_URL = f"git+{ROOT.as_uri()}"
LIGHT_PACKAGES = {
    *("ringhold-client", "msgspec", "regex", "typing-extensions", "tzdata", "xxhash"),
    *("grpcio", "grpcio-status", "googleapis-common-protos", "protobuf"),
    *("cryptography", "cffi", "pycparser"),
}

HERE = Path(__file__).parent
PROGRAMS = ROOT / "tests" / "cluster" / "programs"
GUIDES = ("records", "transactions", "indexes", "queries", "models", "watches", "recipes", "retries")

QUERY_BY_COMMANDS = """
ringhold health --wait 120 >&2
ringhold set author:1 '{"born": 1815}' >&2
ringhold set author:2 '{"born": 1912}' >&2
ringhold index create by_birth --prefix author: --field born --wait >&2
ringhold find by_birth --from 1800 --to 1900 -o plain
ringhold --version
"""
QUERY_BY_CLIENT = """
import ringhold
with ringhold.Client(timeout=60) as client:
    client.create_index("by_height", prefix="peak:", fields=["height"])
    client.set("peak:1", '{"height": 4808}')
    client.set("peak:2", '{"height": 962}')
    print(ringhold.__version__, [match.key for match in client.find("by_height", start=1000)])
"""
FOUND_BY_COMMANDS = f"author:1\nringhold {VERSION}\n"
FOUND_BY_CLIENT = f"{VERSION} [b'peak:1']\n"


@pytest.fixture(scope="module")
def whole(tmp_path_factory: pytest.TempPathFactory) -> Environment:
    environment = Environment(tmp_path_factory.mktemp("whole"))
    environment.install(WHEEL)
    return environment


@pytest.fixture(scope="module")
def endpoints(whole: Environment) -> Iterator[str]:
    """Those of three nodes of the wheel."""
    with whole.three_nodes() as found:
        yield found


def test_checksums() -> None:
    """Each file has its checksum."""
    files = sorted(path for path in DIST.iterdir() if path.name != CHECKSUMS)
    assert {WHEEL, LIGHT_WHEEL, SDIST} <= set(files)
    lines = [f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.name}" for path in files]
    assert (DIST / CHECKSUMS).read_text().splitlines() == lines


@pytest.mark.parametrize(("name", "has_server"), [("ringhold", True), ("ringhold-client", False)])
def test_sbom(name: str, has_server: bool) -> None:
    """It describes its wheel, has the versions of constraints.txt, and names no folder of the build."""
    text = (DIST / f"{name.replace('-', '_')}-{VERSION}.cdx.json").read_text()
    sbom = json.loads(text)
    assert (sbom["metadata"]["component"]["name"], sbom["metadata"]["component"]["version"]) == (name, VERSION)
    versions = {re.sub(r"[_.]", "-", each["name"].lower()): each["version"] for each in sbom["components"]}
    pinned = re.findall(r"^([\w-]+)==(\S+)", (ROOT / "constraints.txt").read_text(), re.MULTILINE)
    assert versions.items() <= set(pinned)
    assert ("grpcio" in versions, "aiohttp" in versions) == (True, has_server)
    assert "file://" not in text


def test_chart(tmp_path: Path) -> None:
    """It has the files that `make kubernetes-test` runs, and renders three nodes with the image of this version."""
    chart, folder = DIST / f"ringhold-chart-{VERSION}.tgz", ROOT / "manifests" / "chart"
    with tarfile.open(chart) as archive:
        packed = {each.name.partition("/")[2]: archive.extractfile(each).read() for each in archive}
    files = {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}
    assert packed == files | {"Chart.yaml": packed["Chart.yaml"]}  # Helm formats this one
    command = ["helm", "template", "ringhold", chart, "--set=renderedOnce=true"]
    rendered = subprocess.check_output(command, cwd=tmp_path, text=True)
    assert set(re.findall(r'^ *(?:- )?image: "?([^"\s]+)', rendered, re.MULTILINE)) == {f"ringhold:{VERSION}"}
    assert "replicas: 3\n" in rendered


def test_image() -> None:
    """It runs three nodes, which answer a query."""
    if not IMAGE.exists():
        pytest.skip("NO IMAGE WAS BUILT")
    port = free_ports(6)[0]
    start = f"export RINGHOLD_ENDPOINTS=127.0.0.1:{port}\nringhold dev --base-port {port} >&2 &"
    script = f"{start}\ntrap 'kill $!; wait' EXIT{QUERY_BY_COMMANDS}"
    if (builder := image_builder()) == "buildah":
        container = subprocess.check_output([builder, "from", "--quiet", f"docker-archive:{IMAGE}"], text=True).strip()
        try:
            found = subprocess.check_output([builder, "run", container, "--", "bash", "-ec", script], text=True)
        finally:
            subprocess.run([builder, "rm", container], check=True)
    else:
        assert builder is not None, "nothing here can run the image"
        subprocess.run([builder, "load", "--input", IMAGE], check=True)
        options = ["--rm", "--pull=never", "--network=none", "--entrypoint=bash"]
        found = subprocess.check_output([builder, "run", *options, f"ringhold:{VERSION}", "-ec", script], text=True)
    assert found == FOUND_BY_COMMANDS


def test_wheel(whole: Environment, endpoints: str) -> None:
    """Its three nodes answer its commands and its client."""
    assert whole.run("bash", "-ec", QUERY_BY_COMMANDS, RINGHOLD_ENDPOINTS=endpoints) == FOUND_BY_COMMANDS
    assert whole.run("python", "-c", QUERY_BY_CLIENT, RINGHOLD_ENDPOINTS=endpoints) == FOUND_BY_CLIENT


@pytest.mark.parametrize("source", [SDIST, GIT_URL], ids=["sdist", "git"])
def test_sources(source: Path | str, tmp_path: Path) -> None:
    """pip builds the files of the wheel from them, and three nodes answer a query."""
    environment = Environment(tmp_path)
    environment.install(source)
    with zipfile.ZipFile(WHEEL) as wheel:
        names = [name for name in wheel.namelist() if name.startswith("ringhold/")]
        assert [name for name in names if (environment.site / name).read_bytes() != wheel.read(name)] == []
    with environment.three_nodes() as endpoints:
        assert environment.run("python", "-c", QUERY_BY_CLIENT, RINGHOLD_ENDPOINTS=endpoints) == FOUND_BY_CLIENT


def test_light_client_from_git(endpoints: str, tmp_path: Path) -> None:
    """It answers a query, and has no commands."""
    environment = Environment(tmp_path)
    environment.install(f"{GIT_URL}#subdirectory=ringhold-client")
    assert environment.run("python", "-c", QUERY_BY_CLIENT, RINGHOLD_ENDPOINTS=endpoints) == FOUND_BY_CLIENT
    assert "`pip install .` in a clone" in environment.attempt("ringhold", "dev").stderr


def test_both_wheels(endpoints: str, tmp_path: Path) -> None:
    """They work together, whichever comes last. Uninstalling one breaks the other, which the guide's way mends."""
    environment = Environment(tmp_path)
    for first, last in ((LIGHT_WHEEL, WHEEL), (WHEEL, LIGHT_WHEEL)):
        environment.pip("uninstall", "--yes", "ringhold", "ringhold-client")
        environment.install(first)
        environment.install(last)
        environment.run("ringhold", "status", RINGHOLD_ENDPOINTS=endpoints)
        assert environment.run("python", "-c", QUERY_BY_CLIENT, RINGHOLD_ENDPOINTS=endpoints) == FOUND_BY_CLIENT

    metadata = environment.site / f"ringhold_client-{VERSION}.dist-info"
    of_other_version = metadata.rename(environment.site / "ringhold_client-9.dist-info")
    assert "have overwritten each other's files" in environment.attempt("ringhold", "status").stderr
    of_other_version.rename(metadata)

    environment.pip("uninstall", "--yes", "ringhold")
    assert environment.attempt("python", "-c", "from ringhold import Client").returncode == 1
    environment.pip("uninstall", "--yes", "ringhold", "ringhold-client")
    environment.install(LIGHT_WHEEL)
    assert environment.run("python", "-c", QUERY_BY_CLIENT, RINGHOLD_ENDPOINTS=endpoints) == FOUND_BY_CLIENT


@pytest.fixture(scope="module", params=["lowest", "newest"])
def light(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Environment:
    """The light wheel with the oldest or the newest versions that it allows, and what the programs here import."""
    with zipfile.ZipFile(LIGHT_WHEEL) as wheel:
        metadata = wheel.read(f"ringhold_client-{VERSION}.dist-info/METADATA").decode()
    lowest = re.findall(r"^Requires-Dist: ([\w-]+)\S*>=([\d.]+)$", metadata, re.MULTILINE)
    assert {"grpcio", "protobuf"} <= dict(lowest).keys()
    python = suitable_interpreter() if request.param == "lowest" else sys.executable
    assert python, "the oldest grpcio has wheels only up to Python 3.14: put that on the PATH"
    environment = Environment(tmp_path_factory.mktemp(request.param), python)
    environment.install(LIGHT_WHEEL, *(f"{name}=={version}" for name, version in lowest if request.param == "lowest"))
    print(installed := environment.versions())
    assert {name.replace("_", "-") for name in installed} <= LIGHT_PACKAGES
    environment.install("cachetools", "gevent", "pydantic", "pytest")
    return environment


def test_light_client_runs_the_guides(light: Environment, whole: Environment) -> None:
    """Over gRPC alone, on new nodes of the wheel."""
    pages = [ROOT / "docs" / "guide" / f"{name}.md" for name in (*GUIDES, "patches", "import-and-export")]
    pages.insert(0, ROOT / "docs" / "reference" / "python.md")
    with whole.three_nodes(RINGHOLD_DIRECT="false") as endpoints:
        light.run("python", HERE / "guide_programs.py", *pages, RINGHOLD_ENDPOINTS=endpoints)


def test_light_client_has_stubs(light: Environment, endpoints: str) -> None:
    """They load without a warning. The client also works with the protobuf in pure Python, which musl gets."""
    light.run("python", "-W", "error", "-c", "from ringhold.api.proto.ringhold.v1 import kv_pb2_grpc")
    variables = {"RINGHOLD_ENDPOINTS": endpoints, "PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION": "python"}
    assert light.run("python", "-c", QUERY_BY_CLIENT, **variables) == FOUND_BY_CLIENT


@pytest.mark.parametrize(
    "program",
    [
        "forks.py unused_and_used_clients",
        "forks.py async_client_between_loops",
        "forks.py threads_in_calls",
        "forks.py inherited_watch_and_lock",
        "endings.py everything_open_at_the_end",
        "endings.py several_loops",
        "with_gevent.py",
    ],
)
def test_light_client_in_processes(light: Environment, endpoints: str, program: str) -> None:
    """Forks, event loops and greenlets depend most on the version of grpcio."""
    name, *arguments = program.split()
    light.run("timeout", "60", "python", PROGRAMS / name, *arguments, RINGHOLD_ENDPOINTS=endpoints)


def test_light_client_loses_a_node(light: Environment, tmp_path: Path) -> None:
    """With TLS and a token, no call fails, no increment counts twice, and a watch misses nothing."""
    nodes = node_processes(tmp_path, 3, ["--partitions", "4"])
    folder = certificates(tmp_path / "certs", *(node.name for node in nodes))
    for node in nodes:
        node.certificates = folder
    with running_nodes(nodes):
        with Client(nodes[0].grpc, tls=Tls(ca_file=folder / "ca.crt"), timeout=60) as client:
            token = client.admin.create_user("root", roles=["admin"])
        variables = {
            "RINGHOLD_ENDPOINTS": ",".join(node.grpc for node in nodes),
            "RINGHOLD_TLS_CA_FILE": str(folder / "ca.crt"),
            "RINGHOLD_TOKEN": token,
        }
        printed = light.run("python", HERE / "failover_program.py", str(nodes[0].process.pid), **variables)
    assert printed == "UNAUTHENTICATED\n"


def test_light_client_under_pytest(light: Environment) -> None:
    """A program's tests run. Only one that asks for a cluster fails, and says what to install."""
    (light.folder / "test_program.py").write_text("def test_a(): pass\ndef test_b(ringhold_client): pass\n")
    printed = light.attempt("pytest", "-q", "test_program.py").stdout
    assert "1 passed, 1 error" in printed
    assert "ringhold-client has no nodes and commands: uninstall it" in printed
