"""Builds the files of a release from the commit that is checked out, into dist/. It publishes nothing.

    python scripts/release.py check    # whether the commit can be released
    python scripts/release.py build

IMAGE_BUILDER is docker, podman, buildah or none; by default the first that works. BASE_IMAGE is the image to build on,
and IMAGE_OPTIONS has further options of the build. See RELEASING.md.
"""

import argparse
import configparser
import hashlib
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from importlib.metadata import distributions
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
DIST = ROOT / "dist"
CHECKSUMS = "SHA256SUMS"
IMAGE_BUILDERS = ("docker", "podman", "buildah")


class ReleaseFailed(Exception):
    """The message says what to correct."""


def run(*command: str | Path, cwd: Path = ROOT) -> str:
    """The standard output of a command. Raises ReleaseFailed with all that it has printed."""
    # With PYTHONPATH, pip and the SBOM would take the packages there for installed ones.
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    done = subprocess.run(command, cwd=cwd, env=environment, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise ReleaseFailed(f"{shlex.join(map(str, command))} has failed:\n{done.stdout}{done.stderr}")
    return done.stdout


def version_of(source: Path) -> str:
    setup = configparser.ConfigParser()
    setup.read(source / "setup.cfg", encoding="utf-8")
    return setup["metadata"]["version"]


def check(source: Path = ROOT) -> None:
    """What tests can't demand of every commit. They do compare the versions of package, chart and manifests."""
    if changed := run("git", "status", "--porcelain", cwd=source):
        raise ReleaseFailed(f"commit or remove these changes, which the release would not have:\n{changed}")
    version = version_of(source)
    newest = re.search(r"^## .*", (source / "CHANGELOG.md").read_text(encoding="utf-8"), re.MULTILINE)
    if not newest or not re.fullmatch(rf"## \[{re.escape(version)}\] - \d{{4}}-\d\d-\d\d", newest[0]):
        raise ReleaseFailed(f"the first section of CHANGELOG.md must be `## [{version}] - YYYY-MM-DD`")


def image_builder() -> str | None:
    """The command `docker` may be there without an engine, so each is asked whether it works."""
    chosen = os.environ.get("IMAGE_BUILDER")
    if chosen == "none":
        return None
    if chosen and chosen not in IMAGE_BUILDERS:
        raise ReleaseFailed(f"IMAGE_BUILDER is {', '.join(IMAGE_BUILDERS)} or none, not {chosen!r}")
    for name in filter(shutil.which, [chosen] if chosen else IMAGE_BUILDERS):
        if subprocess.run([name, "info"], capture_output=True, check=False).returncode == 0:
            return name
    if chosen:
        raise ReleaseFailed(f"{chosen} is not on the PATH, or `{chosen} info` fails")
    return None


def build_distributions(source: Path, work: Path, target: Path) -> None:
    """Both wheels are built from the sdist, which shows that it is complete."""
    build = (sys.executable, "-m", "build", "--no-isolation", "--outdir", target)
    run(*build, "--sdist", source, cwd=work)
    (sdist,) = target.glob("*.tar.gz")
    run("tar", "-xf", sdist, cwd=work)
    unpacked = work / sdist.name.removesuffix(".tar.gz")
    for project in (unpacked, unpacked / "ringhold-client"):
        run(*build, "--wheel", project, cwd=work)


def write_sbom(wheel: Path, constraints: Path, work: Path) -> None:
    """Lists what the wheel installs on this platform, without extras, in the versions with which it is tested."""
    name, version, *_ = wheel.name.split("-")
    environment = work / f"environment-{name}"
    run(sys.executable, "-m", "venv", "--without-pip", environment)
    pip = (sys.executable, "-m", "pip", "--python", environment)
    run(*pip, "install", "--no-compile", "--constraint", constraints, wheel, cwd=work)

    # CycloneDX takes the subject of an SBOM only from a table [project], which setup.cfg is not.
    (installed,) = distributions(name=name, path=[str(path) for path in environment.glob("lib/*/site-packages")])
    project = {
        "name": installed.name,
        "version": version,
        "description": installed.metadata["Summary"],
        "license": installed.metadata["License"],
        "dependencies": [line for line in installed.requires or () if "extra ==" not in line],
    }
    subject = environment / "pyproject.toml"
    subject.write_text("[project]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in project.items()))
    options = ("--pyproject", subject, "--mc-type", "library", "--output-reproducible")
    sbom = wheel.with_name(f"{name}-{version}.cdx.json")
    run(sys.executable, "-m", "cyclonedx_py", "environment", *options, "--output-file", sbom, environment, cwd=work)


def build_chart(source: Path, work: Path, archive: Path) -> None:
    """The archive is renamed, because pip would take Helm's ringhold-VERSION.tgz for an sdist."""
    run("helm", "package", source / "manifests" / "chart", "--destination", work / "chart")
    (packaged,) = (work / "chart").iterdir()
    shutil.move(packaged, archive)


def build_image(builder: str, source: Path, tag: str, archive: Path) -> None:
    """Writes an archive for `docker load`."""
    options = shlex.split(os.environ.get("IMAGE_OPTIONS", ""))
    if base := os.environ.get("BASE_IMAGE"):
        options += ["--build-arg", f"BASE_IMAGE={base}"]
    if builder != "docker":
        options += ["--format", "docker"]  # the format of OCI has no health check
    name = f"docker.io/library/{tag}"  # what the tag alone means to Docker and Kubernetes; others prefix `localhost/`
    run(builder, "build", *options, "--tag", name, source)
    if builder == "buildah":
        run(builder, "push", name, f"docker-archive:{archive}:{name}")
    else:
        run(builder, "save", "--output", archive, name)


def write_checksums(target: Path) -> None:
    """In the format of `sha256sum --check`."""
    lines = []
    for path in sorted(target.iterdir()):
        with path.open("rb") as file:
            lines.append(f"{hashlib.file_digest(file, 'sha256').hexdigest()}  {path.name}\n")
    (target / CHECKSUMS).write_text("".join(lines))


def build() -> None:
    """dist/ is replaced only when all files are built."""
    if shutil.which("helm") is None:
        raise ReleaseFailed("the chart needs helm on the PATH")
    builder = image_builder()
    commit, os.environ["SOURCE_DATE_EPOCH"] = run("git", "log", "-1", "--format=%h %ct").split()
    with tempfile.TemporaryDirectory() as folder:
        work = Path(folder)
        source, target = work / "source", work / "dist"
        source.mkdir()
        run("git", "archive", "--output", work / "source.tar", commit)
        run("tar", "-xf", work / "source.tar", cwd=source)
        version = version_of(source)
        print(f"Building {version} from commit {commit}, without uncommitted changes.", flush=True)
        build_distributions(source, work, target)
        wheels = sorted(target.glob("*.whl"))
        run(sys.executable, source / "scripts" / "wheels.py", *wheels, cwd=work)
        for wheel in wheels:
            write_sbom(wheel, source / "constraints.txt", work)
        build_chart(source, work, target / f"ringhold-chart-{version}.tgz")
        if builder is not None:
            build_image(builder, source, f"ringhold:{version}", target / f"ringhold-image-{version}.tar")
        write_checksums(target)
        if DIST.exists():
            shutil.rmtree(DIST)
        shutil.move(target, DIST)
    print(*(f"dist/{path.name}" for path in sorted(DIST.iterdir())), sep="\n")
    if builder is None:
        print(f"NO IMAGE WAS BUILT: it needs one of {', '.join(IMAGE_BUILDERS)}", file=sys.stderr)


def main() -> None:
    steps = {"check": check, "build": build}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("step", choices=steps)
    try:
        steps[parser.parse_args().step]()
    except ReleaseFailed as error:
        sys.exit(f"release: {error}")


if __name__ == "__main__":
    main()
