"""Writes the generated protobuf and gRPC stubs. With `--check`, only reports whether they are up to date.

Generated code needs a protobuf and a grpcio that are at least as new as its generator, and checks this when it is
imported. So the generator is as old as the lower bounds in ringhold-client/setup.py, and has an environment
of its own. It has wheels only up to Python 3.14. Without such a Python the check uses a later generator, and compares
only the contract in the stubs, which is the same from both.
"""

import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PROTO = ROOT / "api" / "proto"
PACKAGE = "ringhold/api/proto"
GENERATOR = "grpcio-tools==1.75.1"
GENERATOR_PYTHON = "python3.14"
LATER_GENERATOR = "grpcio-tools==1.86.1"
ENVIRONMENT = ROOT / ".venv-proto"


def suitable_interpreter() -> str | None:
    """One that can install the generator. A name on the PATH may be a shim that does not run."""
    if f"python3.{sys.version_info.minor}" == GENERATOR_PYTHON:
        return sys.executable
    found = shutil.which(GENERATOR_PYTHON)
    if found and subprocess.run([found, "-c", "import ensurepip"], capture_output=True, check=False).returncode == 0:
        return found
    return None


def environment_with(generator: str, interpreter: str) -> Path:
    """The Python of the generator's environment, which the first call creates."""
    python, ready = ENVIRONMENT / "bin" / "python", ENVIRONMENT / f"ready-{generator}"
    if not ready.exists():
        subprocess.run([interpreter, "-m", "venv", "--clear", str(ENVIRONMENT)], check=True)
        subprocess.run([str(python), "-m", "pip", "install", "-q", generator], check=True)
        ready.touch()
    return python


def generate(python: Path, target: Path) -> list[Path]:
    """Generate files below `target`, in the layout of the repository."""
    sources = sorted(PROTO.rglob("*.proto"))
    names = [f"{PACKAGE}/{source.relative_to(PROTO)}" for source in sources]
    outputs = [f"--{kind}_out={target}" for kind in ("python", "pyi", "grpc_python")]
    with tempfile.TemporaryDirectory() as copies:
        # Contracts import each other as other languages compile them. A Python stub needs the path of its module.
        for source, name in zip(sources, names, strict=True):
            copy = Path(copies, name)
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_text(source.read_text().replace('import "ringhold/', f'import "{PACKAGE}/ringhold/'))
        subprocess.run([str(python), "-m", "grpc_tools.protoc", f"-I{copies}", *outputs, *names], check=True)
    produced = [path for path in (target / PACKAGE).rglob("*.py*") if path.is_file()]
    for path in produced:
        if path.name.endswith("_pb2.py"):
            path.write_text(with_loaded_dependencies(path.read_text()))
    return [path for path in produced if not is_empty_service(path)]


def with_loaded_dependencies(stub: str) -> str:
    """A stub imports others only to register their descriptors, which PYTHON_LAZY_IMPORTS=all would never do."""
    names = re.findall(r"^from \S+ import \w+_pb2 as (\w+)$", stub, re.MULTILINE)
    uses = f"_DEPENDENCIES = [{', '.join(names)}]  # loads them even if imports are lazy\n\n" if names else ""
    return stub.replace("DESCRIPTOR = _descriptor_pool", f"{uses}DESCRIPTOR = _descriptor_pool", 1)


def is_empty_service(path: Path) -> bool:
    """Whether a `_pb2_grpc` module belongs to a file without services."""
    return path.name.endswith("_pb2_grpc.py") and "Servicer" not in path.read_text()


def contract_in(stub: Path) -> list[bytes]:
    """The serialized descriptor in a `_pb2` module, or the paths of the methods in a `_pb2_grpc` module."""
    return re.findall(rb"AddSerializedFile\(.*|'/[\w.]+/\w+'", stub.read_bytes())


def stale_stubs(places: dict[Path, Path], compared: Callable[[Path], object]) -> list[Path]:
    """The files of the repository that are missing, differ from the generated ones, or are no longer generated."""
    stale = [place for made, place in places.items() if not place.exists() or compared(made) != compared(place)]
    there = [path for path in PROTO.rglob("*_pb2*.py*") if "__pycache__" not in path.parts]
    return stale + [path for path in there if path not in places.values()]


def main() -> int:
    is_check = "--check" in sys.argv[1:]
    if interpreter := suitable_interpreter():
        python, compared = environment_with(GENERATOR, interpreter), Path.read_bytes
    elif is_check:
        python, compared = environment_with(LATER_GENERATOR, sys.executable), contract_in
    else:
        sys.exit(f"writing the stubs needs {GENERATOR_PYTHON} on the PATH")
    with tempfile.TemporaryDirectory() as folder:
        target = Path(folder)
        places = {path: PROTO / path.relative_to(target / PACKAGE) for path in generate(python, target)}
        if is_check:
            stale = stale_stubs(places, compared)
            for place in stale:
                print(f"stale: {place.relative_to(ROOT)}; run `make proto`", file=sys.stderr)
            return 1 if stale else 0
        for path, place in places.items():
            place.write_bytes(path.read_bytes())
    return 0


if __name__ == "__main__":
    sys.exit(main())
