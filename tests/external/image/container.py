"""Builds the image from the Dockerfile and runs it, without a container engine and without a registry.

buildah builds the image. A container is the image's root folder with its own processes, mounts and network, and with
the user, environment and command of the image. For a node this is the same as in a container engine.
"""

import ast
import json
import os
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil
from support.nodes import wait_until

REPOSITORY = Path(__file__).resolve().parents[3]
CACHE = REPOSITORY / "build" / "image"
PYTHON = (REPOSITORY / ".python-version").read_text().strip()
ENTER = """
user="$1" setup="$2"; shift 2
ip link set lo up && mount -t proc proc "$0/proc" && mount --rbind /dev "$0/dev" && eval "$setup" &&
exec chroot --userspec="$user" "$0" "$@"
"""
STOP_TIMEOUT_S = 15.0


class Buildah:
    """Runs `buildah` with its images and containers in a folder."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def run(self, *arguments: str) -> str:
        """The standard output of a command. Raises CalledProcessError."""
        folders = ["--root", str(self._folder / "storage"), "--runroot", str(self._folder / "run")]
        command = ["buildah", "--storage-driver", "vfs", *folders, *arguments]
        variables = {**os.environ, "BUILDAH_ISOLATION": "chroot"}  # chroot and vfs also work within containers
        return subprocess.run(command, env=variables, stdout=subprocess.PIPE, text=True, check=True).stdout

    def base(self) -> str:
        """Build a base image like `python:VERSION-slim`: Debian, with Python in /usr/local."""
        archive = base_files()
        archive.with_name("Dockerfile").write_text(f"FROM scratch\nADD {archive.name} /\n")
        self.run("build", "--quiet", "--tag", "ringhold-base", str(CACHE))
        return "localhost/ringhold-base"

    def build(self, base: str) -> str:
        """Build the image of the repository on a base image."""
        secrets = [f"--secret=id={name},src={path}" for name, path in pip_secrets(self._folder).items()]
        options = ["--format", "docker", "--build-arg", f"BASE_IMAGE={base}", "--tag", "ringhold"]
        self.run("build", *options, *secrets, str(REPOSITORY))
        return "localhost/ringhold"


def base_files() -> Path:
    """An archive with the files of the base image. It is reused until `make clean`.

    Debian's own Python is too old, so Python comes from conda-forge.
    """
    archive = CACHE / f"{debian()}-python{PYTHON}.tar"
    if archive.exists():
        return archive
    CACHE.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=CACHE) as folder:
        python, partial = Path(folder, "python"), Path(folder, "partial.tar")
        create = ["micromamba", "create", "--yes", "--quiet", "--override-channels", "--channel=conda-forge"]
        prefixes = [f"--prefix={python}", "--relocate-prefix=/usr/local"]
        subprocess.run([*create, *prefixes, f"python={PYTHON}", "pip"], check=True)
        add_python = f'--customize-hook=cp -a {shlex.quote(str(python))}/. "$1/usr/local"'
        bootstrap = ["mmdebstrap", "--variant=minbase", "--include=ca-certificates", add_python]
        subprocess.run([*bootstrap, debian(), partial], check=True)
        partial.rename(archive)
    return archive


def debian() -> str:
    """The Debian release of this machine."""
    lines = Path("/etc/os-release").read_text().splitlines()
    return dict(line.split("=", 1) for line in lines if "=" in line)["VERSION_CODENAME"]


def pip_secrets(folder: Path) -> Mapping[str, Path]:
    """pip's configuration on this machine, for pip in the build."""
    command = [sys.executable, "-m", "pip", "config", "list"]
    listed = subprocess.run(command, capture_output=True, check=True, text=True).stdout.splitlines()
    options: dict[str, str] = {}
    for line in sorted(listed, key=lambda line: line.startswith(":env:")):  # variables have precedence
        name, _, value = line.partition("=")
        options[name.rpartition(".")[2]] = ast.literal_eval(value)
    secrets = {"pip.conf": folder / "pip.conf"}
    if certificates := options.get("cert"):
        secrets["ca.crt"] = Path(certificates)
        options["cert"] = "/run/secrets/ca.crt"
    lines = [f"{name} = {value}\n" for name, value in options.items()]
    secrets["pip.conf"].write_text("".join(["[global]\n", *lines]))
    return secrets


@dataclass(frozen=True)
class Image:
    """An image's root folder and configuration."""

    root: Path
    config: Mapping[str, Any]

    @property
    def variables(self) -> dict[str, str]:
        return dict(variable.split("=", 1) for variable in self.config["Env"])

    def command_line(
        self, volume: Path, read_only: Mapping[str, Path], command: Sequence[str], hostname: str
    ) -> list[str]:
        """What runs a command in a new container, like `docker run -v VOLUME:/data`. By default it is the image's.

        `read_only` maps further directories and files of the container to those of the host.
        """
        os.chown(volume, *map(int, self.config["User"].split(":")))
        setup = [["hostname", hostname], ["mount", "--bind", str(volume), f"{self.root}/data"]]
        for target, source in read_only.items():
            inside = f"{self.root}{target}"
            setup.append(["touch", inside] if source.is_file() else ["mkdir", "-p", inside])
            setup.append(["mount", "--bind", "--read-only", str(source), inside])
        apart = ["unshare", "--net", "--pid", "--mount", "--uts", "--fork"]
        words = [*apart, "sh", "-c", ENTER, str(self.root), self.config["User"], " && ".join(map(shlex.join, setup))]
        return [*words, *(command or [*self.config["Entrypoint"], *self.config["Cmd"]])]

    @contextmanager
    def running(
        self,
        volume: Path,
        read_only: Mapping[str, Path] | None = None,
        *,
        command: Sequence[str] = (),
        hostname: str = "container",
        variables: Mapping[str, str] | None = None,
    ) -> "Iterator[Container]":
        """Run a container as `command_line` does. At the end it is killed."""
        words = self.command_line(volume, read_only or {}, command, hostname)
        environment = self.variables | dict(variables or {})
        with subprocess.Popen(words, env=environment, stdout=sys.stderr) as process:
            outside = psutil.Process(process.pid)
            wait_until(outside.children, "the container has a process")
            (first,) = outside.children()
            try:
                yield Container(self, environment, process, first)
            finally:
                if process.poll() is None:
                    first.kill()


@dataclass(frozen=True)
class Container:
    """A running container. `first` is its process 1."""

    image: Image
    variables: dict[str, str]
    outside: "subprocess.Popen[bytes]"
    first: psutil.Process

    def run(self, *command: str, **variables: str) -> "subprocess.CompletedProcess[str]":
        """Run a command in the container, like `docker exec`."""
        user, group = self.image.config["User"].split(":")
        inside = ["nsenter", f"--target={self.first.pid}", "--net", "--pid", "--mount", "--uts", "--root", "--wd"]
        words = [*inside, f"--setuid={user}", f"--setgid={group}", *command]
        environment = self.variables | variables
        return subprocess.run(words, env=environment, capture_output=True, check=False, text=True, timeout=90)

    def is_healthy(self, **variables: str) -> bool:
        """Run the image's health check."""
        kind, *command = self.image.config["Healthcheck"]["Test"]
        assert kind == "CMD"
        return self.run(*command, **variables).returncode == 0

    def stop(self) -> int:
        """Stop the container by SIGTERM, like `docker stop`. Returns the exit code."""
        self.first.terminate()
        return self.outside.wait(STOP_TIMEOUT_S)


def unpacked(buildah: Buildah, name: str) -> Image:
    """An image's writable root folder and configuration."""
    container = buildah.run("from", "--pull-never", name).strip()
    config = json.loads(buildah.run("inspect", "--type", "image", name))["Docker"]["config"]
    return Image(Path(buildah.run("mount", container).strip()), config)
