"""`ringhold … --local DIR`."""

import shlex
from pathlib import Path

import pytest
from releases.local_directory import fixture_path
from releases.stopped_clusters import unpack
from support.local_directories import nodes_of
from support.releases import RELEASE_0_5

from ringhold import Client, InvalidRequest, RingholdWarning, Set
from ringhold.node.cli.app import main
from ringhold.node.state.datadir.directory import FORMAT, format_of_level, read_identity
from ringhold.ring.topology import FEATURE_LEVEL_MIN


@pytest.fixture
def run(tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch):
    """Runs a command in `tmp_path`, with variables that are meant for another cluster. Returns its output."""
    monkeypatch.chdir(tmp_path)
    for name in ("ENDPOINTS", "CONTEXT", "TOKEN", "TOKEN_FILE", "TLS_CA_FILE"):
        monkeypatch.setenv(f"RINGHOLD_{name}", "other")

    def run_line(line: str, code: int = 0) -> str:
        actual = main(["--timeout", "60", *shlex.split(line.removeprefix("ringhold "))])
        output = "".join(capsys.readouterr())
        assert actual == code, output
        return output

    return run_line


@pytest.mark.parametrize(
    ("line", "code", "message"),
    [
        ("get k --local typo", 1, "there is no database in"),
        ("--local . index list", 1, "there is no database in"),
        ("set k v --local ''", 2, "is empty"),
        ("--context other set k v --local new", 2, "can't be combined with --context"),
    ],
)
def test_a_mistake_creates_nothing(run, tmp_path: Path, line: str, code: int, message: str) -> None:
    """Neither a directory, nor files in an empty one."""
    assert message in run(line, code)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.long
def test_suggested_commands_work_while_a_script_has_the_directory_open(run) -> None:
    """Both the client and the commands name the directory."""
    with Client.local("my data", timeout=60) as client:
        client.set("a", '{"n": 1}')
        with pytest.raises(InvalidRequest) as refused:
            list(client.query({"n": 1}, allow_scan=False))
        command = str(refused.value).partition("To create an index: ")[2]
        assert client.query({"n": 1}, allow_scan=True).explain().advice.endswith(command)
        assert "add --allow-scan" in run("""query '{"n": 1}' --local 'my data'""", 2)
        run(command)
        suggestion = run("index drop by_x --local 'my data'", 3).split("`")[1]
        assert "by_n" in run(suggestion)
        assert run("get a -o plain --local 'my data'") == '{"n": 1}'


@pytest.mark.exhaustive
def test_the_command_in_a_warning_works(run) -> None:
    """It creates the index in the directory."""
    with Client.local("my data", timeout=60) as client:
        client.batch([Set(f"k{n}", f'{{"n": {n}}}') for n in range(6_000)])
        with pytest.warns(RingholdWarning, match="sorted in memory") as warned:
            list(client.query(order_by="n", limit=1))
        run(str(warned[0].message).partition("To create an index: ")[2])
        assert [each.name for each in client.list_indexes()] == ["by_n"]


@pytest.mark.exhaustive
def test_commands_reach_a_closed_directory_and_upgrade_it_only_on_request(run, tmp_path: Path) -> None:
    """The application may still have 0.11.0."""
    unpack(fixture_path(RELEASE_0_5), tmp_path / "old")
    run("export all.jsonl --local old")
    run("backup create backups --local old")
    run("scrub --local old")
    assert read_identity(tmp_path / "old").format == format_of_level(FEATURE_LEVEL_MIN)
    run("cluster upgrade --local old")
    assert read_identity(tmp_path / "old").format == FORMAT
    run("import all.jsonl --local imported")
    assert run("get session -o plain --local imported") == "7"
    run("backup restore backups --local restored")
    assert run("""query '{"topic": "opera"}' -o plain --local restored""").count("opera") == 2
    assert nodes_of(tmp_path / "restored") == []
