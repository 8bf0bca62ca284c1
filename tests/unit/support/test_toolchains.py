"""A toolchain that is too old counts as missing, and all files ask for the same versions."""

import subprocess
import sys
from pathlib import Path

import pytest
from support import toolchains
from support.skips import skip_without
from support.toolchains import TOOLCHAINS, why_unusable

ROOT = Path(__file__).parents[3]


@pytest.fixture
def programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The only directory on the PATH."""
    monkeypatch.setenv("PATH", str(tmp_path))
    return tmp_path


def install(program: Path, script: str) -> None:
    program.write_text(f"#!/bin/sh\n{script}\n")
    program.chmod(0o755)


@pytest.mark.parametrize(
    ("command", "output", "old", "new"),
    [
        ("go", "go version go{} linux/amd64", "1.19.8", "1.27.0"),
        ("javac", "javac {}", "17.0.15", "25"),
        ("mvn", "\x1b[1mApache Maven {}\x1b[m", "3.9.16", "3.10.3"),
        ("node", "v{}", "18.20.4", "27.0.0"),
    ],
)
def test_only_a_new_toolchain_is_usable(command: str, output: str, old: str, new: str, programs: Path) -> None:
    """The reason says what was found instead."""
    assert why_unusable(command).endswith(f"{command} is not on the PATH")
    install(programs / command, "echo broken >&2; exit 1")
    assert why_unusable(command).endswith("prints no version: broken")
    install(programs / command, f"echo '{output.format(old)}'")
    assert why_unusable(command).endswith(f"{programs / command} is {old}")
    install(programs / command, f"echo '{output.format(new)}'")
    assert why_unusable(command) is None


def test_a_compiler_without_c23_skips_a_test(programs: Path) -> None:
    """So `make test` passes with an old compiler, as it does with none."""
    install(programs / "cc", "exit 1")
    with pytest.raises(pytest.skip.Exception, match="C23"):
        skip_without("cc")


def test_the_script_fails_with_every_problem(programs: Path) -> None:
    """It needs nothing but Python."""
    install(programs / "node", "echo v26.0.0")
    script = [sys.executable, "-I", "-S", toolchains.__file__, "node"]
    assert subprocess.run(script, check=False).returncode == 0
    ended = subprocess.run([*script, "go", "cc"], capture_output=True, text=True, check=False)
    assert (ended.returncode, len(ended.stderr.splitlines())) == (1, 2)


@pytest.mark.parametrize(
    ("command", "file", "text"),
    [
        ("go", "examples/go/go.mod", "\ngo {}.0\n"),
        ("go", "tests/chaos/checker/go.mod", "\ngo {}.0\n"),
        ("go", ".github/workflows/ci.yml", 'go-version: "{}"'),
        ("node", ".github/workflows/ci.yml", 'node-version: "{}"'),
        ("node", "examples/node/package.json", '"node": ">={}"'),
        ("javac", "examples/java/pom.xml", "<maven.compiler.release>{}<"),
        ("mvn", "examples/java/pom.xml", "<version>{}</version>"),
    ],
)
def test_files_and_pages_ask_for_the_same_version(command: str, file: str, text: str) -> None:
    """Otherwise a toolchain would pass the check and fail the build."""
    toolchain = TOOLCHAINS[command]
    assert text.format(str(toolchain).split()[-1]) in (ROOT / file).read_text()
    for page in ("docs/guide/other-languages.md", "tests/README.md"):
        assert str(toolchain) in (ROOT / page).read_text(), page
