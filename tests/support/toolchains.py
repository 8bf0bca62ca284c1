"""The compilers and runtimes that the tests need besides Python, and whether those on the PATH are new enough.

The packages of Debian and Ubuntu are too old, so no target installs them. `make` runs this file with the names of
commands instead, before it has an environment, and stops if it prints a problem.
"""

import re
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True, slots=True)
class Toolchain:
    """`version_argument` makes its command print a version, before any other number."""

    name: str
    version_min: tuple[int, ...]
    version_argument: str
    home_page: str

    def __str__(self) -> str:
        return f"{self.name} {'.'.join(map(str, self.version_min))}"


TOOLCHAINS = {
    "go": Toolchain("Go", (1, 27), "version", "https://go.dev"),
    "javac": Toolchain("Java", (25,), "--version", "https://adoptium.net"),
    "mvn": Toolchain("Maven", (3, 10), "--version", "https://maven.apache.org"),
    "node": Toolchain("Node.js", (26,), "--version", "https://nodejs.org"),
}
C_COMPILER = ("cc", "-std=c23")
C23_SAMPLE = "#include <errno.h>\nconstexpr bool is_c23 = true; void *nothing = nullptr;\n"
"""`cc` may be GCC or Clang, so it is judged by what it compiles. The header shows that libc's are installed."""


def why_unusable(command: str) -> str | None:
    """What is wrong with a command, or None. One that is no toolchain only has to be on the PATH."""
    if command == "cc":
        return None if compiles_c23() else "needs a cc that compiles C23, such as GCC 16, and the headers of libc"
    if (toolchain := TOOLCHAINS.get(command)) is None:
        return None if shutil.which(command) else f"needs the command {command}: make test-tools"
    needed = f"needs {toolchain} or newer ({toolchain.home_page})"
    if (path := shutil.which(command)) is None:
        return f"{needed}, but {command} is not on the PATH"
    printed = subprocess.run([path, toolchain.version_argument], capture_output=True, text=True, check=False)
    without_colors = re.sub(r"\x1b\[[\d;]*m", "", printed.stdout)
    if (version := re.search(r"\d+(\.\d+)*", without_colors)) is None:
        return f"{needed}, but {path} prints no version: {printed.stderr.strip()}"
    is_too_old = tuple(map(int, version[0].split("."))) < toolchain.version_min
    return f"{needed}, but {path} is {version[0]}" if is_too_old else None


def compiles_c23() -> bool:
    if shutil.which("cc") is None:
        return False
    command = [*C_COMPILER, "-fsyntax-only", "-x", "c", "-"]
    return subprocess.run(command, input=C23_SAMPLE, capture_output=True, text=True, check=False).returncode == 0


def build_preloaded_library(source: Path, library: Path) -> None:
    """Compile a C file for LD_PRELOAD. A warning is an error, and symbols are hidden unless the file exports them."""
    flags = ["-shared", "-fPIC", "-O1", "-Wall", "-Wextra", "-Werror", "-fvisibility=hidden"]
    subprocess.run([*C_COMPILER, *flags, "-o", library, source, "-ldl", "-lpthread"], check=True)


if __name__ == "__main__":
    problems = [f"This target {problem}." for command in sys.argv[1:] if (problem := why_unusable(command))]
    sys.exit("\n".join(problems) or None)
