"""Turns a checkout into what the stand-in for the kubelet runs as an image.

The checkout's Dockerfile gives the sources, files, variables, user and command. Its RUN steps are replaced by this
machine's /usr and the dependencies of the tests; `make image-test` checks the real image.
"""

import configparser
import json
import os
import re
import shlex
import shutil
import stat
import subprocess
import sys
from functools import cache
from pathlib import Path

from external.kubernetes.places import REPOSITORY, STATE, image_folder

PREFIX = "/opt/ringhold"
IMPORT_ALL = """
import pkgutil, ringhold
left_out = (
    "ringhold.integrations.",  # an image has none of their frameworks
    "ringhold.node.cli.bench.",  # in release 8549a2d these two need hdrhistogram, and nodes never import them
    "ringhold.node.cli.views.bench",
)
for module in pkgutil.walk_packages(ringhold.__path__, "ringhold."):
    if not module.name.startswith(left_out):
        pkgutil.resolve_name(module.name + ":")  # without the colon, an ImportError becomes a missing attribute
"""
DEVICES = {"null": 3, "zero": 5, "random": 8, "urandom": 9}


def check_out(commit: str) -> Path:
    folder = STATE / "checkouts" / commit
    folder.mkdir(parents=True)
    git = ["git", "-c", f"safe.directory={REPOSITORY}", "-C", REPOSITORY]
    subprocess.run(["tar", "-x", "-C", folder], input=subprocess.check_output([*git, "archive", commit]), check=True)
    return folder


@cache
def build_release(commit: str) -> Path:
    """Returns the checkout of a release, whose image has a tag of its own: the working tree may have its version."""
    checkout, tag = check_out(commit), f"release-{commit}"
    build_image(checkout, tag)
    for file, key in (("chart/Chart.yaml", "appVersion"), ("base/kustomization.yaml", "newTag")):
        path = checkout / "manifests" / file
        path.write_text(re.sub(f"{key}:.*", f"{key}: {tag}", path.read_text()))
    return checkout


def stages_of(dockerfile: Path) -> list[list[tuple[str, str]]]:
    """The instructions of each stage, with their arguments."""
    text = re.sub(r"^\s*#.*\n", "", dockerfile.read_text(), flags=re.MULTILINE).replace("\\\n", " ")
    stages = re.split(r"^FROM .*", text, flags=re.MULTILINE)[1:]
    return [re.findall(r"^([A-Z]+) +(.*)", stage, re.MULTILINE) for stage in stages]


def build_image(checkout: Path, tag: str = "") -> str:
    """Returns the name of the image, by default `ringhold:VERSION`, which the checkout's manifests use."""
    setup = configparser.ConfigParser()
    setup.read(checkout / "setup.cfg")
    reference = f"ringhold:{tag or setup['metadata']['version']}"
    folder = image_folder(reference)
    builder, final = stages_of(checkout / "Dockerfile")
    sources = [name for kind, text in builder if kind == "COPY" for name in text.split()[:-1]]
    install(checkout, sources, setup["options.entry_points"]["console_scripts"], folder / "prefix")

    settings = {"ENV": {"PATH": "/usr/local/bin:/usr/bin", "HOME": "/home/ringhold"}}
    create_root(folder / "files")
    for kind, text in final:
        if kind == "ENV":
            for name, value in (pair.split("=", 1) for pair in shlex.split(text)):
                settings["ENV"][name] = value.replace("$PATH", settings["ENV"]["PATH"])
        elif kind in {"ENTRYPOINT", "CMD"}:
            settings[kind] = json.loads(text)
        elif kind == "USER":
            settings[kind] = [int(number) for number in text.split(":")]
        elif kind == "COPY" and not text.startswith("--from"):
            source, target = text.split()
            shutil.copy(checkout / source, folder / "files" / target.lstrip("/"))
    os.chown(folder / "files" / "data", *settings["USER"])
    machine = dict.fromkeys(["/usr", sys.base_prefix, sys.prefix])
    settings["mounts"] = [(str(folder / "prefix"), PREFIX), *((path, path) for path in machine)]
    (folder / "image.json").write_text(json.dumps(settings))
    return reference


def push(image: str, reference: str) -> None:
    """Makes an image available under a further name, as a registry would."""
    if not image_folder(reference).exists():
        image_folder(reference).symlink_to(image_folder(image))


def install(checkout: Path, sources: list[str], console_script: str, prefix: Path) -> None:
    package = prefix / "lib" / "ringhold"
    package.mkdir(parents=True)
    subprocess.run(["cp", "-r", *sources, package], cwd=checkout, check=True)
    # Containers can't write bytecode. Without it, each start would compile the package and its dependencies.
    subprocess.run([sys.executable, "-c", IMPORT_ALL], env={"PYTHONPATH": str(package.parent)}, cwd=prefix, check=True)
    name, module, function = re.split(r" = |:", console_script.strip())
    (prefix / "bin").mkdir()
    programs = {
        name: f"#!{sys.executable}\nimport sys\nsys.path.insert(0, '{PREFIX}/lib')\n"
        f"from {module} import {function}\nsys.exit({function}())\n",
        "python": f'#!/bin/sh\nPYTHONPATH={PREFIX}/lib exec {sys.executable} "$@"\n',
    }
    for program, text in programs.items():
        (prefix / "bin" / program).write_text(text)
        (prefix / "bin" / program).chmod(0o755)


def create_root(root: Path) -> None:
    for name in ("proc", "dev/shm", "etc", "run", "var", "tmp", "data"):
        (root / name).mkdir(parents=True)
    for name in ("tmp", "dev/shm"):
        (root / name).chmod(0o1777)
    links = {name: f"usr/{name}" for name in ("bin", "sbin", "lib", "lib64")}
    links |= {"var/run": "../run", "dev/fd": "/proc/self/fd", "dev/stdin": "fd/0", "dev/stdout": "fd/1"}
    for name, target in links.items():
        (root / name).symlink_to(target)
    for name, minor in DEVICES.items():
        os.mknod(root / "dev" / name, stat.S_IFCHR, os.makedev(1, minor))
        (root / "dev" / name).chmod(0o666)
    shutil.copy("/etc/ld.so.cache", root / "etc")
    (root / "etc" / "nsswitch.conf").write_text("hosts: files dns\n")
    (root / "etc" / "passwd").write_text("ringhold:x:65532:65532::/home/ringhold:/usr/sbin/nologin\n")
