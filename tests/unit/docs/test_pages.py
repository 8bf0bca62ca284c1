"""The examples in the documentation are valid: commands and options exist, and Python code parses."""

import ast
import re
from pathlib import Path

import pytest
from support.documented_commands import command_lines, problem_of

from ringhold import Admin, Client, __version__

ROOT = Path(__file__).resolve().parents[3]
PAGES = [
    *sorted(ROOT.glob("*.md")),
    *sorted((ROOT / "docs").rglob("*.md")),
    ROOT / "tests" / "README.md",
    ROOT / "benchmarks" / "README.md",
]
PRESENT_PAGES = [
    page
    for page in (ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md")))
    if not page.name.startswith("upgrade") and page.name != "performance.md"
]
"""The manual without the pages on upgrades and measurements."""
NO_COMMANDS = re.compile(r"`ringhold = \.`")
"""A line of setup.cfg."""


def blocks(page: Path, language: str) -> list[str]:
    """The fenced blocks of a page in a language."""
    return re.findall(rf"^```{language}\n(.*?)^```", page.read_text(), re.DOTALL | re.MULTILINE)


def python_blocks() -> list[tuple[str, str]]:
    return [(page.name, block) for page in PAGES for block in blocks(page, "python")]


def problems(markdown: str) -> list[str]:
    checked = [(line, problem_of(line)) for line in command_lines(NO_COMMANDS.sub("", markdown))]
    return [f"ringhold {' '.join(line.arguments)}: {problem}" for line, problem in checked if problem]


def test_commands_are_valid() -> None:
    """Each command line on each page uses existing commands and options."""
    assert sum(1 for page in PAGES for _ in command_lines(page.read_text())) > 150
    assert [f"{page.name}: {problem}" for page in PAGES for problem in problems(page.read_text())] == []


@pytest.mark.parametrize(
    "place",
    [
        "```sh\n{}  # a comment, isn't it\n```",
        "1. Step\n   ```shell\n   {} &\n   ```",
        "```\n{}\n```",
        "```console\n$ echo a |\n  {}\nringhold prints this\n```",
        "```sh\ncat file | {} 2>/dev/null | wc -l\n```",
        "```sh\nringhold status && A=1 {}; echo done\n```",
        '```sh\nTOKEN="$({})"\n```',
        "```sh\nkubectl exec ringhold-0 -- \\\n  {}\n```",
        "```sh\nringhold txn - <<'EOF'\nringhold isn't run\nEOF\npython -m {}\n```",
        "Run `{}` first.",
        "| task | `cat file \\| {}` |",
    ],
)
def test_wrong_commands_are_found_everywhere(place: str) -> None:
    """In blocks, running text, pipelines and continued lines, an unknown name is found and a known one accepted."""
    assert problems(place.format("ringhold -o json node cordon node-1 --timeout 5")) == []
    space = " \\\n  " if "```" in place else "\n"
    for wrong, problem in {
        "nonsense": "no command nonsense",
        "node nonsense --bogus": "no command nonsense",
        "-o json node nonsense": "no command nonsense",
        "--bogus status": "no option --bogus",
        "node cordon NAME --bogus=1": "no option --bogus",
        f"serve --name a{space}--bogus": "no option --bogus",
        "status nonsense": "no argument for nonsense",
    }.items():
        (found,) = problems(place.format(f"ringhold {wrong}"))
        assert found.endswith(problem)


@pytest.mark.parametrize("command", ["node cordon", "scan --limit many", "--endpoints a:1 dev"])
def test_commands_in_blocks_are_whole(command: str) -> None:
    """Readers copy them, so that a missing argument or a wrong value is an error, too."""
    assert problems(f"```sh\nringhold {command}\n```")


def test_every_page_is_listed() -> None:
    """The start page, from which the site takes its navigation, links to each page of the manual."""
    contents = ROOT / "docs" / "index.md"
    linked = {contents.parent / link for link in re.findall(r"\]\(([\w/-]+\.md)\)", contents.read_text())}
    assert sorted(set((ROOT / "docs").rglob("*.md")) - linked - {contents}) == []


def releases_and_levels_in(text: str) -> list[str]:
    """The numbered feature levels, and the releases other than this one. The tag of an image is no such mention."""
    numbered = r"(?i)\blevels?\s+[1-9]\d*\b|(?<![\w.:])(?<!tested with )0\.\d+\.0\b(?!\.\d)"
    return [found for found in re.findall(numbered, text) if found != __version__]


def test_an_old_release_or_a_level_is_found() -> None:
    assert releases_and_levels_in("0.2.0 or 0.10.0, or at\nlevel 3.") == ["0.2.0", "0.10.0", "level 3"]
    assert releases_and_levels_in(f"{__version__}, ringhold:0.10.0, 127.0.0.1, 0.0.0.0 or a feature level") == []


def test_the_manual_describes_this_release() -> None:
    """Only upgrades and measurements name an old release or a feature level. That includes the generated pages."""
    assert len(PRESENT_PAGES) > 40
    assert [(page.name, found) for page in PRESENT_PAGES for found in releases_and_levels_in(page.read_text())] == []


def test_guides_describe_a_new_cluster() -> None:
    """The reference and the internals may explain how releases differ, but the guides and runbooks do not."""
    earlier = re.compile(r"(?i)feature[\s-]+levels?\b|storage\s+format\s+\d|\b(?:earlier|older|previous)\s+releases?\b")
    guides = [page for page in PRESENT_PAGES if page.parent.name in {"guide", "operate"}]
    assert len(guides) > 20
    assert [(page.name, found) for page in guides for found in earlier.findall(page.read_text())] == []


def test_the_internals_cite_source_paths_that_exist() -> None:
    """A path counts as such if it starts with a top-level package, or with the directory of the tests."""
    source_path = re.compile(r"`((?:api|core|gossip|integrations|node|ring|tests)/[\w/.]*)`")
    cited = {
        path for page in PAGES if page.parent.name == "internals" for path in source_path.findall(page.read_text())
    }
    assert len(cited) > 50
    assert sorted(path for path in cited if not (ROOT / path).exists()) == []


@pytest.mark.parametrize("kind", [Client, Admin])
def test_every_method_is_listed(kind: type) -> None:
    """The page of the Python client has a section for each method."""
    page = (ROOT / "docs" / "reference" / "python.md").read_text()
    methods = {name for name, member in vars(kind).items() if callable(member) and name[0] != "_"}
    assert methods
    assert sorted(name for name in methods if f"\n#### {kind.__name__}.{name}\n" not in page) == []


def test_python_parses() -> None:
    """Each Python block in the documentation parses."""
    for page, block in python_blocks():
        assert ast.parse(block, filename=page).body, page


@pytest.mark.parametrize(
    ("language", "programs"), [("go", "go/*/*.go"), ("js", "node/*.js"), ("java", "java/src/**/*.java")]
)
def test_other_languages_are_quoted(language: str, programs: str) -> None:
    """Their blocks are parts of the programs that `make languages-test` runs."""
    quoted = [" ".join(block.split()) for page in PAGES for block in blocks(page, language)]
    source = " ".join(word for path in (ROOT / "examples").glob(programs) for word in path.read_text().split())
    assert quoted
    assert [block for block in quoted if block not in source] == []
