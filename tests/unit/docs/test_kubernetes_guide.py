"""The commands in docs/operate/kubernetes.md match the manifests, and its overlays render."""

import re
from pathlib import Path

import pytest
import yaml
from external.kubernetes.manual import steps
from external.kubernetes.reader import SCENES
from support.kustomize import BUILD_TIMEOUT_S, MANIFESTS, ROOT, Resource, render, write_overlay
from support.pods import Pod, of_kind, pods_of
from support.quick_start import blocks_under

pytestmark = [pytest.mark.long, pytest.mark.timeout(BUILD_TIMEOUT_S)]

GUIDE = (ROOT / "docs" / "operate" / "kubernetes.md").read_text()
KINDS = {"statefulset": "StatefulSet", "service": "Service", "svc": "Service"}


def blocks(language: str, text: str = GUIDE) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```$", text, re.DOTALL | re.MULTILINE)


def kubectl_lines() -> list[str]:
    lines = [line.partition("#")[0].strip() for block in blocks("sh") for line in block.splitlines()]
    return [line for line in lines if line.startswith("kubectl")]


def pods(resources: list[Resource]) -> list[Pod]:
    (stateful_set,) = of_kind(resources, "StatefulSet")
    return pods_of(stateful_set)


def test_commands_name_existing_objects() -> None:
    """Each folder, object, pod and label in the guide's kubectl commands exists in the manifests."""
    resources = render(MANIFESTS / "overlays" / "loadbalancer")
    text = "\n".join(kubectl_lines())
    objects = {(each["kind"], each["metadata"]["name"]) for each in resources}
    named = re.findall(r"\b(statefulset|service|svc)[ /](\w[\w-]*)", text)
    assert {(KINDS[kind], name) for kind, name in named} <= objects
    assert {kind for kind, _ in named} == set(KINDS)
    assert set(re.findall(r"exec (ringhold-\d+)", text)) <= {pod.name for pod in pods(resources)}
    assert all((ROOT / folder / "kustomization.yaml").exists() for folder in re.findall(r"-k (\S+)", text))
    labels = {tuple(label.split("=")) for label in re.findall(r"-l (\S+)", text)}
    assert labels <= set(pods(resources)[0].labels.items())


def test_image_is_that_of_this_version() -> None:
    """The guide and the manifests use the same image."""
    (image,) = yaml.safe_load((MANIFESTS / "base" / "kustomization.yaml").read_text())["images"]
    assert set(re.findall(r"ringhold:(\d+\.\d+\.\d+)", GUIDE)) == {image["newTag"]}


def test_the_quick_start_repeats_the_guide() -> None:
    """So its image and its objects are checked here too."""
    (install,) = blocks_under("Deploy it on Kubernetes", "sh")
    connect, _ = blocks_under("Measure it with ghz", "sh")
    assert install in GUIDE
    assert connect in GUIDE


def test_overlays_render(tmp_path: Path) -> None:
    """The guide's overlay and patch produce the names, the image and the domain that the guide describes."""
    section = GUIDE.partition("### Overlays")[2].partition("\n## ")[0]
    overlay, patch = [yaml.safe_load(block) for block in blocks("yaml", section)]
    (base,) = overlay.pop("resources")
    resources = render(write_overlay(tmp_path / "own", ROOT / base, **overlay, **patch))
    (container,) = of_kind(resources, "StatefulSet")[0]["spec"]["template"]["spec"]["containers"]
    assert container["image"] == "registry.example.com/ringhold:0.13.0"
    first = "orders-ringhold-0.orders-ringhold-peers.store.svc.example.internal"
    assert f"--advertise-grpc={first}:50051" in pods(resources)[0].arguments


def test_the_kubernetes_tests_run_every_block() -> None:
    """Each shell block of both pages is in a step for Helm or Kustomize, and no scene has lost its heading."""
    runbooks = (ROOT / "docs" / "operate" / "kubernetes-runbooks.md").read_text()
    run = [*steps("Helm"), *steps("Kustomize")]
    assert [block for block in blocks("sh", GUIDE + runbooks) if not any(block in step.script for step in run)] == []
    assert SCENES.keys() <= {step.heading for step in run}
