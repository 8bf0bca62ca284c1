"""Builds the clients of support/stock_clients.py once for all tests."""

import shutil
import subprocess
from pathlib import Path

import pytest
from external.languages.building import BASIC_ENDINGS, build
from support.stock_clients import PLAIN_STUBS, WITH_IDS, StockClient

CLIENTS = Path(__file__).with_name("clients")


def build_with(source: str, place: str, language: str, copy: Path) -> Path:
    """Builds the first example of a language with one more file in it. Returns its directory."""
    target = copy / "examples" / language / place
    target.mkdir(parents=True)
    shutil.copy(CLIENTS / source, target)
    return build(language, BASIC_ENDINGS[language], copy)[0]


@pytest.fixture(scope="session")
def clients(tmp_path_factory: pytest.TempPathFactory) -> dict[str, StockClient]:
    """A client in each language that opens its channel with the function of the guide. It has no endpoints yet."""
    copy = tmp_path_factory.mktemp("clients")
    go = build_with("load.go", "load", "go", copy)
    subprocess.run(["go", "build", "-o", "client", "./load"], cwd=go, check=True)
    node = build_with("load.js", ".", "node", copy)
    java = build_with("Load.java", "src/main/java/example", "java", copy)
    classes = f"{java}/target/classes:{java}/target/dependency/*"
    # Without the optimizing compiler, the JVM leaves more CPU time to the nodes.
    java_options = ["-XX:TieredStopAtLevel=1", "--enable-native-access=ALL-UNNAMED"]
    built = [
        StockClient("Go", [str(go / "client")], [], WITH_IDS, go),
        StockClient("Node.js", ["node", str(node / "load.js")], [], WITH_IDS),
        StockClient("Java", ["java", *java_options, "-cp", classes, "example.Load"], [], WITH_IDS, java),
        StockClient("Python", PLAIN_STUBS, [], WITH_IDS),
    ]
    return {client.name: client for client in built}
