"""The templates and the static files. Templates escape all that they insert, and none of them turns that off."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from hashlib import sha256
from importlib.resources import files
from importlib.resources.abc import Traversable
from typing import Final

from jinja2 import Environment, PackageLoader, StrictUndefined

from ringhold.api.views import access, changes, cluster, indexes, moves, records, snapshot_transfers
from ringhold.api.views.index_values import index_value_text
from ringhold.api.views.output import size_text
from ringhold.core.language.indexes.time_zones import abbreviated
from ringhold.core.text.escaping import escaped
from ringhold.core.text.listing import count_text
from ringhold.core.text.open_nodes import CLOSING_WITHOUT_OUTAGE, open_nodes_text

from ...base.runtime.slices import Slice
from .repeated_forms import new_form_id
from .value_display import key_text, pieces, summary
from .visit import link

PACKAGE: Final = __name__.rpartition(".")[0]
CONTENT_TYPES: Final = {"css": "text/css", "js": "text/javascript", "svg": "image/svg+xml", "txt": "text/plain"}
CHARACTER_WORK = 8


@dataclass(frozen=True, slots=True)
class StaticFile:
    content: bytes
    content_type: str
    etag: str


def static_files(directory: Traversable | None = None, path: str = "static/") -> Iterator[tuple[str, StaticFile]]:
    """All files with their paths. No path of a request ever reaches the file system."""
    for each in (directory or files(PACKAGE) / "static").iterdir():
        if each.is_dir():
            yield from static_files(each, f"{path}{each.name}/")
        elif content_type := CONTENT_TYPES.get(each.name.rpartition(".")[2]):
            content = each.read_bytes()
            yield path + each.name, StaticFile(content, content_type, f'"{sha256(content).hexdigest()[:16]}"')


def sentence(text: str) -> str:
    """A message of the API or the command line, as a page shows it. A name at its beginning keeps its case.

    >>> sentence("the key is empty"), sentence("node-1 is stopping")
    ('The key is empty.', 'node-1 is stopping.')
    """
    is_word = text.partition(" ")[0].isalpha()
    return escaped((text[:1].upper() if is_word else text[:1]) + text[1:]).removesuffix(".") + "."


def latency_text(seconds: float) -> str:
    """
    >>> latency_text(0.00042), latency_text(0.25), latency_text(2.5)
    ('0.4 ms', '250 ms', '2.50 s')
    """
    return f"{seconds:.2f} s" if seconds >= 1 else f"{seconds * 1000:.{int(seconds < 0.01)}f} ms"


FILTERS: Final = {
    "age": cluster.age_text,
    "copy_figures": snapshot_transfers.figure_texts,
    "copy_state": snapshot_transfers.state_text,
    "counted": count_text,
    "duration": records.ttl_text,
    "expiry": access.expiry_text,
    "figure": "{:,.0f}".format,
    "grants": access.grant_texts,
    "group": moves.group_name,
    "index_state": indexes.state_text,
    "index_value": index_value_text,
    "key": key_text,
    "latency": latency_text,
    "limits": access.limits_text,
    "liveness": cluster.liveness_text,
    "moves": changes.moves_text,
    "open_nodes": open_nodes_text,
    "pieces": pieces,
    "rate": lambda rate: f"{rate:,.{int(0 < rate < 10)}f}",
    "safe_line": escaped,
    "sentence": sentence,
    "short_zones": abbreviated,
    "size": size_text,
    "summary": summary,
    "uptime": cluster.uptime_text,
}


class Templates:
    """The Jinja templates. All are compiled at once, so that no request does that on the event loop."""

    def __init__(self) -> None:
        self._environment = environment = Environment(
            loader=PackageLoader(PACKAGE),
            autoescape=True,
            undefined=StrictUndefined,
            auto_reload=False,
            trim_blocks=True,
            lstrip_blocks=True,
        )
        environment.filters.update(FILTERS)
        environment.globals["link"] = link
        environment.globals["closing_without_outage"] = CLOSING_WITHOUT_OUTAGE
        environment.globals["new_form_id"] = new_form_id
        for name in environment.list_templates():
            environment.get_template(name)

    async def render(self, template: str, values: Mapping[str, object]) -> bytes:
        """Render a page in slices (P8). Filters run as the output is consumed, so the pauses divide all the work."""
        body, slice_ = bytearray(), Slice()
        for part in self._environment.get_template(f"{template}.html").generate(values):
            body += part.encode(errors="backslashreplace")
            if slice_.spend(len(part) * CHARACTER_WORK):
                await slice_.pause()
        return bytes(body)
