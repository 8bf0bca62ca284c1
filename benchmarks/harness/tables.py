"""Formats results as Markdown, for the manual and the console."""

from collections.abc import Iterable, Sequence
from statistics import median


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """A table in Markdown. All columns but the first are numbers.

    >>> print(table(["", "ms"], [["Get", "0.5"]]))
    |  | ms |
    |---|--:|
    | Get | 0.5 |
    """
    first, *others = (f"| {' | '.join(cells)} |" for cells in (header, *rows))
    return "\n".join((first, "|---|" + "--:|" * (len(header) - 1), *others))


def rounded(number: float) -> str:
    """Two significant digits, because a second run would not confirm more.

    >>> rounded(5_173), rounded(0.484), rounded(21.2), rounded(4)
    ('5,200', '0.48', '21', '4')
    """
    return f"{float(f'{number:.2g}'):,.10g}"


def ratio_with_spread(ratios: Sequence[float]) -> str:
    """The median of the rounds with their lowest and highest value, precise enough to show a few percent.

    >>> ratio_with_spread([1.04, 0.98, 1.06])
    '1.04 (0.98 to 1.06)'
    """
    return f"{median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
