"""The Markdown elements that the generators share."""

from collections.abc import Iterable, Sequence


def table(head: Sequence[str], rows: Iterable[Sequence[str]], heading: str = "") -> str:
    lines = [f"| {' | '.join(cells)} |".replace("|  |", "| |") for cells in (head, *rows)]
    lines.insert(1, "|---" * len(head) + "|")
    return (f"\n{heading}\n\n" if heading else "\n") + "\n".join(lines) + "\n"


def code_list(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in dict.fromkeys(names))


def paragraphs(*texts: str) -> str:
    """Each paragraph of the texts on one line, after a blank line. Empty texts are left out."""
    return "".join(f"\n{' '.join(part.split())}\n" for text in texts for part in text.split("\n\n") if part)
