"""Renders the Kubernetes manifests with kustomize or kubectl. If neither is installed, `go` builds kustomize once."""

import os
import shutil
import subprocess
from functools import cache
from pathlib import Path
from typing import Any, TypeAlias

import pytest
import yaml

ROOT = Path(__file__).resolve().parents[2]
MANIFESTS = ROOT / "manifests"
BUILT = ROOT / "build" / "tools"
MODULE = "sigs.k8s.io/kustomize/kustomize/v5@v5.8.3"
BUILD_TIMEOUT_S = 600.0

Resource: TypeAlias = dict[str, Any]


def render(folder: Path) -> list[Resource]:
    """The objects of a kustomization, in the order of `kubectl apply`. Skips the test if no renderer is available."""
    done = subprocess.run([*renderer(), str(folder)], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return list(yaml.safe_load_all(done.stdout))


def write_overlay(folder: Path, *resources: Path, **fields: object) -> Path:
    """Write a user's kustomization. `resources` are folders, `fields` are `namePrefix`, `namespace` and so on."""
    folder.mkdir(parents=True)
    listed = [os.path.relpath(resource, folder) for resource in resources]
    (folder / "kustomization.yaml").write_text(yaml.safe_dump({"resources": listed, **fields}))
    return folder


@cache
def renderer() -> tuple[str, ...]:
    """The command that renders a folder. Skips the test if there is none."""
    if shutil.which("kustomize"):
        return ("kustomize", "build")
    if shutil.which("kubectl"):
        return ("kubectl", "kustomize")
    if not (BUILT / "kustomize").exists():
        build()
    return (str(BUILT / "kustomize"), "build")


def build() -> None:
    if not shutil.which("go"):
        pytest.skip("needs kubectl or kustomize, or go to build kustomize")
    built = subprocess.run(
        ["go", "install", MODULE],
        env={**os.environ, "GOBIN": str(BUILT)},
        capture_output=True,
        text=True,
        timeout=BUILD_TIMEOUT_S,
        check=False,
    )
    if built.returncode != 0:
        pytest.skip(f"go can't build kustomize: {built.stderr.strip()[-300:]}")
