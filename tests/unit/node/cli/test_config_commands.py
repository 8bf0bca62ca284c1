"""`config show` and `config schema`."""

import json
import os
import tomllib
from pathlib import Path
from typing import Any

import pytest
from jsonschema import Draft4Validator, Draft7Validator, Draft202012Validator

from ringhold.node.cli.app import main
from ringhold.node.cli.described_settings import described_settings

ROOT = Path(__file__).resolve().parents[4]


@pytest.fixture(autouse=True)
def clean_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.startswith(("RINGHOLD_", "KUBERNETES_"))]:
        monkeypatch.delenv(name)


def test_show_names_each_source(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The source is a flag, a variable, a line of the file, or the default."""
    file = tmp_path / "r.toml"
    file.write_text('data_dir = "d"\n\n[limits]\nkey_bytes_max = 9\n')
    monkeypatch.setenv("RINGHOLD_SEEDS", "a:1,b:1")
    assert main(["config", "show", "--config", str(file), "--weight=2", "-o", "json"]) == 0
    shown = json.loads(capsys.readouterr().out)
    assert list(shown) == list(described_settings())
    assert shown["data_dir"] == {"value": "d", "source": f"{file}:1"}
    assert shown["limits.key_bytes_max"] == {"value": 9, "source": f"{file}:4"}
    assert shown["seeds"] == {"value": ["a:1", "b:1"], "source": "RINGHOLD_SEEDS"}
    assert shown["weight"] == {"value": 2, "source": "--weight"}
    assert shown["engine"] == {"value": "sqlite", "source": "default"}


def test_show_in_other_formats(capsysbinary: pytest.CaptureFixture[bytes]) -> None:
    """Plain output has a dash for an empty value. The table describes defaults that are determined at start."""
    assert main(["-o", "plain", "config", "show", "--data-dir=d"]) == 0
    lines = capsysbinary.readouterr().out.decode().splitlines()
    assert ("data_dir\td\t--data-dir" in lines, "host\t-\tdefault" in lines) == (True, True)
    assert main(["config", "show", "--data-dir=d"]) == 0
    assert "the hostname" in capsysbinary.readouterr().out.decode()


def test_show_rejects_what_serve_rejects(capsys: pytest.CaptureFixture[str]) -> None:
    """An invalid setting is a usage error with one line."""
    for command in (["serve"], ["config", "show"]):
        assert main([*command, "--data-dir=d", "--weight=0"]) == 2
        assert capsys.readouterr().err == "ringhold: --weight: must be a whole number from 1 to 256, not '0'\n"


@pytest.fixture(params=[Draft4Validator, Draft7Validator, Draft202012Validator])
def validator(request: pytest.FixtureRequest, capsys: pytest.CaptureFixture[str]) -> Any:
    """A validator with the printed schema. Helm, editors and libraries support different drafts."""
    assert main(["config", "schema"]) == 0
    schema = json.loads(capsys.readouterr().out)
    request.param.check_schema(schema)
    return request.param(schema)


def test_schema_accepts_files(validator: Any) -> None:
    """The file of the image and the example of the documentation are valid. No key is required."""
    page = (ROOT / "docs" / "reference" / "configuration.md").read_text()
    example = page.partition("```toml\n")[2].partition("```")[0]
    for text in ((ROOT / "manifests" / "image.toml").read_text(), example, ""):
        assert list(validator.iter_errors(tomllib.loads(text))) == []


@pytest.mark.parametrize(
    "text",
    ["wieght = 1", "weight = 0", 'weight = "2"', 'engine = "leveldb"', 'grpc = "host"', "[limits]\nkey_bytes_max = 0"],
)
def test_schema_rejects_files(text: str, validator: Any) -> None:
    """An unknown key, a wrong type and a value out of range are invalid."""
    assert len(list(validator.iter_errors(tomllib.loads(text)))) == 1


def test_a_setting_that_is_a_duration_takes_a_unit_from_every_source(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "r.toml"
    file.write_text('data_dir = "5m"\nsync_wait_ms_max = "0s"\n[limits]\ndeadline_max_s = "2m"\n')
    monkeypatch.setenv("RINGHOLD_DRAIN_TIMEOUT_S", "1m")
    monkeypatch.setenv("RINGHOLD_LIMITS__DEADLINE_DEFAULT_S", "500ms")
    show = ["config", "show", "--config", str(file), "-o", "json"]
    assert main([*show, "--slow-request-ms", "2s"]) == 0
    shown = {name: each["value"] for name, each in json.loads(capsys.readouterr().out).items()}
    expected = {"data_dir": "5m", "sync_wait_ms_max": 0, "drain_timeout_s": 60, "slow_request_ms": 2_000}
    assert shown.items() >= {**expected, "limits.deadline_max_s": 120, "limits.deadline_default_s": 0.5}.items()
    assert main(["config", "schema"]) == 0
    Draft7Validator(json.loads(capsys.readouterr().out)).validate(tomllib.loads(file.read_text()))
    assert main([*show, "--slow-request-ms", "2h"]) == 2
    monkeypatch.setenv("RINGHOLD_SCRUB_BYTES_PER_S", "5m")
    assert main(show) == 2
