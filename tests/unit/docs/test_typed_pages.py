"""The Python programs in the documentation pass mypy and pyright in strict mode."""

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.long

ROOT = Path(__file__).resolve().parents[3]
GUIDES = (
    "records",
    "transactions",
    "indexes",
    "queries",
    "patches",
    "models",
    "schema-migrations",
    "shard-keys",
    "watches",
    "recipes",
    "retries",
    "import-and-export",
)
PAGES = (
    ROOT / "README.md",
    ROOT / "docs" / "reference" / "python.md",
    *(ROOT / "docs" / "guide" / f"{name}.md" for name in GUIDES),
    ROOT / "docs" / "reference" / "query-language.md",
    ROOT / "docs" / "reference" / "query-planning.md",
)

WITHOUT_RECORDS = """
from ringhold import AsyncClient, AsyncMatches, AsyncResults, Client, ClusterStatus, Match, Matches, Record
from ringhold import KeyNotFound, Reason


def texts(client: Client, wanted: bool) -> list[str]:
    found: Matches = client.find("city")  # bare, it is one of records
    first: Match = next(found)
    assert_type(first.record, Record)
    assert_type(next(client.find("city", with_records=False)).record, None)
    assert_type(next(client.find("city", with_records=wanted)).record, Record | None)
    assert_type(client.get("k"), Record)
    assert_type(client.get("k", default=None), Record | None)
    assert_type(client.get_many(["k"]), list[Record | None])
    return [first.record.value.decode()]


async def administer(blocking: Client, client: AsyncClient, error: KeyNotFound) -> bool:
    assert_type(blocking.admin.status(), ClusterStatus)
    assert_type(await client.admin.create_user("ann"), str)
    return error.reason == Reason.KEY_NOT_FOUND


async def values(client: AsyncClient) -> list[bytes]:
    matches = client.find("city", "Paris")
    assert_type(matches, AsyncMatches[Record])
    assert_type(client.scan(keys_only=True), AsyncResults[bytes])
    assert_type([record async for record in client.scan(prefix="a")], list[Record])
    return [match.record.value async for match in matches]
"""

WITH_MODELS = """
from dataclasses import dataclass

from typing import assert_type

from ringhold import AsyncClient, Change, Client, Collection, Delete, Get, Record, Set, TransactionScope


@dataclass
class User:
    name: str


async def users(blocking: Client, client: AsyncClient) -> None:
    assert_type(blocking.collection(User, prefix="u/").get("k").value, User)
    assert_type(next(blocking.namespace("u/").collection(User).find("i")), Record[User])
    assert_type(await client.collection(User, prefix="u/").get("k", default=None), Record[User] | None)
    assert_type(await client.collection(User, prefix="u/").get("k"), Record[User])


def typed_keys(client: Client) -> Collection[User]:
    users = client.collection(User, prefix="u/", key_type=int)
    assert_type(users.get(7), Record[User, int])
    assert_type(next(users.watch(7)), Change[User, int])
    assert_type(next(users.scan(keys_only=True)), int)
    users.batch([Set(7, User("ann")), Get("7"), Delete(8)])
    reads = [Get("a")]
    reads.append(Get(b"b"))
    client.batch(reads)

    def key_of_seven(txn: TransactionScope[User, int]) -> int:
        return txn.get(7).key

    users.transaction(key_of_seven)
    sharded = client.collection(User, prefix="s/", shard_key="name", key_type=int)
    assert_type(sharded.shard("ann").get(7).key, int)
    assert_type(sharded.get(sharded.key_for("ann", 7)).key, bytes)
    return client.collection(User, prefix="s/", shard_key="name").shard("ann")
"""


def programs() -> dict[str, str]:
    """Each Python block that imports from `ringhold`, by a file name for it."""
    found = {"records.py": f"from typing import assert_type\n{WITHOUT_RECORDS}"}
    found |= {"typed_models.py": WITH_MODELS}
    found |= {path.name: path.read_text() for path in (ROOT / "examples" / "conduit").glob("*.py")}
    for page in PAGES:
        blocks = re.findall(r"^```python\n(.*?)^```", page.read_text(), re.DOTALL | re.MULTILINE)
        whole = [block for block in blocks if "from ringhold import" in block]
        assert whole, page
        found |= {f"{page.stem.lower().replace('-', '_')}_{number}.py": block for number, block in enumerate(whole)}
    return found


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    for name, program in programs().items():
        (tmp_path / name).write_text(program)
    return tmp_path


def run(folder: Path, *command: str) -> str:
    done = subprocess.run(
        [sys.executable, "-m", *command], cwd=folder, capture_output=True, text=True, timeout=110, check=False
    )
    assert done.returncode in {0, 1}, done.stderr
    return done.stdout


def test_mypy_finds_nothing(folder: Path) -> None:
    """mypy --strict reports no errors."""
    cache = ROOT / ".mypy_cache" / "pages"
    found = run(folder, "mypy", "--strict", f"--cache-dir={cache}", *sorted(path.name for path in folder.glob("*.py")))
    assert found.startswith("Success"), found


@pytest.mark.exhaustive
def test_pyright_finds_nothing(folder: Path) -> None:
    """basedpyright, a pyright that includes Node.js, reports no errors in pyright's strict mode."""
    (folder / "pyrightconfig.json").write_text(json.dumps({"typeCheckingMode": "strict", "pythonVersion": "3.14"}))
    found = json.loads(run(folder, "basedpyright", "--outputjson", "--pythonpath", sys.executable))
    problems = [f"{Path(each['file']).name}: {each['message']}" for each in found["generalDiagnostics"]]
    assert problems == []
    assert found["summary"]["filesAnalyzed"] == len(programs())
