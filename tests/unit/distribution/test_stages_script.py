"""`make test-all` runs every stage whatever the others did, and has a stage for every file of tests."""

import re
import subprocess
import sys
from fnmatch import fnmatch
from pathlib import Path

import pytest
from support import sampling
from support.makefiles import all_rules

ROOT = Path(__file__).resolve().parents[3]


def run_stages(folder: Path, *targets: str) -> tuple[int, dict[str, str]]:
    """The exit code, and the verdicts in the summary."""
    (folder / "Makefile").write_text("good:\n\t@echo fine\nbad:\n\t@echo broken >&2; false\n")
    command = [sys.executable, ROOT / "scripts" / "stages.py", *targets]
    ended = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    return ended.returncode, dict(re.findall(r"^(\w+) +\d+:\d\d  (.*)", ended.stdout, re.MULTILINE))


@pytest.mark.long
def test_a_failed_stage_fails_the_run_but_does_not_end_it(tmp_path: Path) -> None:
    code, verdicts = run_stages(tmp_path, "bad", "misspelt", "good")
    assert code == 1
    assert verdicts == {
        "bad": "FAILED, see build/stages/bad.log",
        "misspelt": "FAILED, see build/stages/misspelt.log",
        "good": "passed",
        "all": "1 of 3 passed",
    }
    assert "broken" in (tmp_path / "build/stages/bad.log").read_text()


@pytest.mark.long
def test_a_run_passes_only_with_a_stage(tmp_path: Path) -> None:
    assert run_stages(tmp_path, "good") == (0, {"good": "passed", "all": "1 of 1 passed"})
    assert run_stages(tmp_path) == (2, {})


@pytest.mark.long
def test_a_run_goes_on_only_under_the_same_name(tmp_path: Path) -> None:
    """The name of a release is its commit and its dose."""
    run_stages(tmp_path, "--remember", "one", "good", "bad")
    (tmp_path / "build/stages/good.log").unlink()
    code, verdicts = run_stages(tmp_path, "--remember", "one", "good", "bad")
    assert (code, verdicts["good"], verdicts["all"]) == (1, "passed before", "1 of 2 passed")
    assert not (tmp_path / "build/stages/good.log").exists()
    assert run_stages(tmp_path, "--remember", "two", "good")[1]["good"] == "passed"
    assert run_stages(tmp_path, "good")[1]["good"] == "passed"


def test_a_sample_has_each_file_and_respects_markers(pytester) -> None:
    numbered = "import pytest\n@pytest.mark.parametrize('n', range(5))\ndef test_n(n): pass\n"
    pytester.makepyfile(test_many=numbered, test_one="def test_one(): pass")
    ran = pytester.inline_run("--every=2", "-k", "not 0", "--disable-plugin-autoload", plugins=[sampling])
    assert [each.nodeid.partition("::")[2] for each in ran.listoutcomes()[0]] == ["test_n[1]", "test_n[3]", "test_one"]


def test_a_sample_of_tests_in_order_has_no_gaps(pytester) -> None:
    pytester.makeini("[pytest]\nmarkers = in_order")
    marks = "@pytest.mark.in_order\n@pytest.mark.parametrize('n', range(5))"
    pytester.makepyfile(f"import pytest\n{marks}\ndef test_n(n): pass\n")
    ran = pytester.inline_run("--every=2", "--disable-plugin-autoload", plugins=[sampling])
    assert [each.nodeid.partition("::")[2] for each in ran.listoutcomes()[0]] == [f"test_n[{n}]" for n in range(3)]


def test_only_the_full_dose_has_the_longest_tests(pytester) -> None:
    pytester.makeini("[pytest]\nmarkers = full_dose")
    pytester.makepyfile("import pytest\n@pytest.mark.full_dose\ndef test_longest(): pass\n")
    runs = [
        pytester.inline_run(f"--every={every}", "--disable-plugin-autoload", plugins=[sampling]) for every in (1, 2)
    ]
    assert [len(each.listoutcomes()[0]) for each in runs] == [1, 0]


def test_external_tests_are_in_a_stage() -> None:
    """Only the tests of a release's files are not, because `make release` builds these after all stages."""
    makefile = all_rules().replace("\\\n", " ")
    variables = dict(re.findall(r"^(\w+) [:?]= (.*)", makefile, re.MULTILINE))
    recipes = dict(re.findall(r"^([a-z-]+):.*## .*\n((?:\t.*\n)*)", makefile, re.MULTILINE))
    commands = "".join(recipes[stage] for stage in [*variables["ALL_STAGES"].split(), "dist-test"])
    expanded = re.sub(r"\$\((\w+)\)", lambda name: variables.get(name[1], ""), commands)
    patterns = re.findall(r"tests/[\w/*]+\.py", expanded)
    files = [str(path.relative_to(ROOT)) for path in ROOT.glob("tests/external/**/test_*.py")]
    assert files
    assert [name for name in files if not any(fnmatch(name, pattern) for pattern in patterns)] == []
