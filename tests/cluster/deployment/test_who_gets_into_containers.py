"""Who gets in with the settings of the image, Compose and Kustomize. tests/external/chart has the rows for Helm."""

from pathlib import Path

import pytest
import yaml
from support.container_access import CLIENTS, check_who_gets_in, container_in
from support.kustomize import BUILD_TIMEOUT_S, MANIFESTS, ROOT, render
from support.pods import of_kind, pod_of

pytestmark = pytest.mark.long


@pytest.mark.exhaustive
def test_the_image_serves_only_commands_in_its_container(tmp_path: Path) -> None:
    check_who_gets_in(tmp_path, container_in(tmp_path, ["serve"], {}, has_token=False), {"exec"})


@pytest.mark.exhaustive
def test_the_host_of_a_container_is_not_its_machine(tmp_path: Path) -> None:
    """Docker relays IPv6 clients and other containers from the host's address."""
    container = container_in(tmp_path, ["serve"], {"RINGHOLD_TRUST": "host"}, has_token=False)
    check_who_gets_in(tmp_path, container, {"exec", "sidecar"})


def test_compose_serves_its_host_but_no_other_container(tmp_path: Path) -> None:
    variables = yaml.safe_load((ROOT / "compose.yaml").read_text())["x-settings"] | {"RINGHOLD_ENGINE": "sqlite"}
    container = container_in(tmp_path, ["serve"], variables, has_token=False)
    check_who_gets_in(tmp_path, container, CLIENTS - {"other container"})


@pytest.mark.exhaustive
@pytest.mark.timeout(BUILD_TIMEOUT_S)
@pytest.mark.parametrize(
    ("folder", "has_token", "trusted"),
    [("base", True, set()), ("base", False, {"exec"}), ("overlays/open", False, CLIENTS)],
    ids=["base", "base without its Secret", "open"],
)
def test_only_the_open_overlay_serves_strangers(
    tmp_path: Path, folder: str, has_token: bool, trusted: set[str]
) -> None:
    pod = pod_of(of_kind(render(MANIFESTS / folder), "StatefulSet")[0], 0)
    check_who_gets_in(tmp_path, container_in(tmp_path, pod.arguments, pod.variables, has_token=has_token), trusted)
