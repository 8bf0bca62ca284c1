"""What `pip install ringhold` installs: all packages, the .proto files, type information and the command."""

import configparser
import re
from importlib.metadata import distribution, entry_points
from importlib.resources import files
from pathlib import Path

import pytest

import ringhold

ROOT = Path(__file__).resolve().parents[3]
INSTALLED = Path(str(files("ringhold")))


def setup_cfg() -> configparser.ConfigParser:
    setup = configparser.ConfigParser()
    setup.read(ROOT / "setup.cfg")
    return setup


def contract_files() -> list[str]:
    proto = ROOT / "api" / "proto"
    return sorted(str(path.relative_to(ROOT)) for path in proto.rglob("*") if path.suffix in {".proto", ".pyi"})


@pytest.mark.long
def test_every_module_is_installed() -> None:
    """Each module in the repository is in the installed package."""
    folders = [ROOT.joinpath(*name.split(".")[1:]) for name in setup_cfg()["options"]["packages"].split()]
    modules = [path.relative_to(ROOT) for folder in folders for path in folder.glob("*.py")]
    assert [str(path) for path in modules if not (INSTALLED / path).exists()] == []


def test_contract_and_types_are_installed() -> None:
    """The .proto files, the type stubs and py.typed are in the installed package."""
    wanted = ["py.typed", *contract_files()]
    assert len(wanted) > 1
    assert [name for name in wanted if not (INSTALLED / name).exists()] == []


def test_proto_files_have_go_and_java_options() -> None:
    """protoc and buf generate Go and Java code without further options. Each file has its own Java class."""
    texts = [path.read_text() for path in sorted((ROOT / "api" / "proto").rglob("*.proto"))]
    options = [dict(re.findall(r'^option (\w+) = "?([^";]+.*?)"?;$', text, re.MULTILINE)) for text in texts]
    for found in options:
        assert re.fullmatch(r"[a-z0-9/]+/[a-z0-9]+;[a-z0-9]+", found["go_package"])
        assert found["java_multiple_files"] == "true"
    classes = {(found["java_package"], found["java_outer_classname"]) for found in options}
    assert len(classes) == len(texts)


def test_nothing_else_is_installed() -> None:
    """The distribution contains only the package, its metadata and the command."""
    tops = {path.parts[0] for path in distribution("ringhold").files or () if ".." not in path.parts}
    others = [top for top in tops if not re.fullmatch(r"ringhold(-[\w.]+\.dist-info)?|__editable__.*|__pycache__", top)]
    assert others == []


def test_command_is_declared() -> None:
    """The installation provides the command `ringhold` and no other."""
    (command,) = [
        point for point in entry_points(group="console_scripts") if point.dist and point.dist.name == "ringhold"
    ]
    assert (command.name, command.value) == ("ringhold", "ringhold.__main__:run")


def test_metadata_is_that_of_the_repository() -> None:
    """The metadata of the distribution matches setup.cfg."""
    setup = setup_cfg()
    metadata = distribution("ringhold").metadata
    assert metadata["Version"] == setup["metadata"]["version"] == ringhold.__version__
    assert metadata["Requires-Python"] == setup["options"]["python_requires"]
    assert "Apache-2.0" in {metadata.json.get("license"), metadata.json.get("license_expression")}
    assert set(metadata.get_all("Provides-Extra") or ()) == set(setup["options.extras_require"])


def test_readme_is_the_long_description() -> None:
    """The long description is the README."""
    metadata = distribution("ringhold").metadata
    assert str(metadata.json["description"]).startswith("# Ringhold")


def test_changelog_knows_the_version() -> None:
    """The changelog has a section for unreleased changes or for the current version."""
    changelog = (ROOT / "CHANGELOG.md").read_text()
    version = setup_cfg()["metadata"]["version"]
    assert "## [Unreleased]" in changelog or f"## [{version}]" in changelog
