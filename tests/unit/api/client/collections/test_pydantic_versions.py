"""A collection names the version of pydantic that it needs, but only if its model uses pydantic."""

from dataclasses import make_dataclass
from pathlib import Path

import pydantic
import pytest

from ringhold import Client
from ringhold.api.client._collections.schema.pydantic_versions import REQUIREMENT

User = pydantic.create_model("User", name=str)
Team = make_dataclass("Team", [("users", dict[str, list[User]] | None)])
Point = pydantic.dataclasses.dataclass(make_dataclass("Point", [("x", int)]))
Plain = make_dataclass("Plain", [("sizes", list[make_dataclass("Size", [("x", int)])])])


@pytest.fixture
def client():
    with Client("127.0.0.1:1") as client:  # creating a collection sends nothing
        yield client


@pytest.mark.parametrize("version", ["2.10.6", "2.11.10", "3.0.0a1"])
@pytest.mark.parametrize("model", [User, Team, Point])
def test_an_unsupported_version_is_named(client, monkeypatch, model, version):
    monkeypatch.setattr(pydantic, "VERSION", version)
    with pytest.raises(ImportError, match=rf"needs pydantic 2\.12 .* but {version} is installed"):
        client.collection(model, prefix="it/")


@pytest.mark.parametrize(("model", "version"), [(User, "2.12.0"), (User, "2.100.0b1"), (Plain, "1.10.24")])
def test_any_other_model_or_version_is_accepted(client, monkeypatch, model, version):
    monkeypatch.setattr(pydantic, "VERSION", version)
    assert client.collection(model, prefix="it/").model is model


def test_the_package_and_its_extra_require_the_same_versions():
    assert (Path(__file__).parents[5] / "setup.cfg").read_text().count(f"    {REQUIREMENT}\n") == 2
