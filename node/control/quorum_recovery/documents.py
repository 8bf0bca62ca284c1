"""The file format of reports and plans: readable JSON with a checksum, because operators copy these files by hand."""

import json
from collections.abc import Sequence
from typing import ClassVar, Protocol

from pydantic import TypeAdapter
from xxhash import xxh3_64_hexdigest

FORMAT = 1
DOCUMENT_BYTES_MAX = 512 * 1024 * 1024


class Document(Protocol):
    """A dataclass that is stored as a file."""

    KIND: ClassVar[str]
    """Written into the file, so that no other kind of document is read in its place."""


class MalformedDocument(ValueError):
    """A file is not a valid document of the expected kind. The message says why."""


def fingerprint(content: object) -> str:
    """A checksum that is the same for equal contents, which consist of what JSON has."""
    return xxh3_64_hexdigest(json.dumps(content, sort_keys=True, separators=(",", ":")).encode())


def encode_document(content: Document) -> bytes:
    """The content of a file."""
    fields = TypeAdapter(type(content)).dump_python(content, mode="json")
    document = {"ringhold": content.KIND, "format": FORMAT, "content": fields, "checksum": fingerprint(fields)}
    return json.dumps(document, indent=1).encode() + b"\n"


def decode_document[Content: Document](kind: type[Content], text: bytes) -> Content:
    """The inverse of `encode_document`. Raises MalformedDocument."""
    return _content_of(kind, _parse(text))


def join_documents(documents: Sequence[bytes]) -> bytes:
    """One file with the documents of all processes of a machine. A single document stays as it is."""
    return documents[0] if len(documents) == 1 else b"[\n" + b",\n".join(documents) + b"]\n"


def decode_documents[Content: Document](kind: type[Content], text: bytes) -> list[Content]:
    """The inverse of `join_documents`. Raises MalformedDocument."""
    parsed = _parse(text)
    return [_content_of(kind, each) for each in (parsed if isinstance(parsed, list) and parsed else [parsed])]


def _parse(text: bytes) -> object:
    if len(text) > DOCUMENT_BYTES_MAX:
        raise MalformedDocument(f"it is larger than {DOCUMENT_BYTES_MAX} bytes")
    try:
        return json.loads(text)
    except (ValueError, RecursionError) as error:
        raise MalformedDocument("it is not JSON, or is truncated") from error


def _content_of[Content: Document](kind: type[Content], document: object) -> Content:
    if not isinstance(document, dict) or document.get("ringhold") != kind.KIND:
        raise MalformedDocument(f"it is not a Ringhold {kind.KIND}")
    if document.get("format") != FORMAT:
        raise MalformedDocument(f"its format {document.get('format')!r} is not supported")
    if document.get("checksum") != fingerprint(document.get("content")):
        raise MalformedDocument("its checksum is wrong: it was modified or truncated")
    try:
        return TypeAdapter(kind).validate_python(document.get("content"))
    except ValueError as error:
        raise MalformedDocument(f"it is not a valid {kind.KIND}: {error}") from error
