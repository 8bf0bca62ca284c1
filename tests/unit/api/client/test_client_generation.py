"""The script that writes the blocking client from the asynchronous one."""

import pytest

from scripts.client import SOURCE, blocking, without_async


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("async def f() -> None:\n    return await g(await h())\n", "def f() -> None:\n    return g(h())\n"),
        ('def find() -> "AsyncMatches[None]": ...\n', 'def find() -> "Matches[None]": ...\n'),
        ("shown = f\"<AsyncClient of {', '.join(names)}>\"\n", "shown = f\"<Client of {', '.join(names)}>\"\n"),
        ('"""Call `await` first.\n\nThen\\\nmore."""\n', '"""Call `await` first.\n\nThen\\\nmore."""\n'),
    ],
)
def test_keywords_and_names_are_replaced(source: str, expected: str) -> None:
    """Keywords only in code, names also in strings. Everything else stays."""
    assert without_async(source) == expected


@pytest.mark.long
def test_a_docstring_about_asyncio_needs_a_blocking_form() -> None:
    """Otherwise the blocking client would explain `await`."""
    source = SOURCE.read_text()
    assert "await" not in blocking(source)
    with pytest.raises(SystemExit, match="Await the result"):
        blocking(source + '\n"""Await the result."""\n')


def test_a_phrase_that_no_longer_occurs_is_an_error() -> None:
    """Otherwise its replacement would be missing from the blocking client."""
    with pytest.raises(SystemExit, match="adapt PHRASES"):
        blocking(SOURCE.read_text().replace("A client for asyncio.", "An asynchronous client."))
