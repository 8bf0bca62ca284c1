"""Reads the parameters of a route from the path, the query and the headers, and checks them against their class."""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Literal, get_type_hints

import msgspec
from msgspec import inspect

from ringhold.api.errors import InvalidRequest

from .call import Route
from .parameters import Parameters
from .problems import malformed
from .values import unescape

STRICT_HEADERS = ("ringhold-", "if-match", "if-none-match")
"""Beginnings of the names of headers that a route must not ignore."""

CREDENTIALS = frozenset({"access_token", "auth", "authorization", "token"})
"""Query parameters in which other servers take a token."""

INTEGER = re.compile(r"-?[0-9]{1,19}")
NAME_SHOWN_MAX = 50


@dataclass(frozen=True, slots=True)
class Parameter:
    """A field of a class of parameters. `name` is its name on the wire, and `kind` is bool, int or str."""

    name: str
    place: Literal["path", "query", "header"]
    kind: type
    description: str
    is_required: bool

    def value_of(self, text: str) -> object:
        """Convert the parameter's string to its type. Raises InvalidRequest."""
        if self.kind is str:
            return text
        if self.kind is int and INTEGER.fullmatch(text):
            return int(text)
        if self.kind is bool and text in ("true", "false"):
            return text == "true"
        raise self.error("is not valid")

    def error(self, problem: str) -> InvalidRequest:
        values = " It is true or false." if self.kind is bool else ""
        return malformed(f"the {self.place} parameter {self.name} {problem}. {self.description}{values}")


def describe(field: inspect.Field, path: str) -> Parameter:
    name, annotated = field.encode_name, field.type
    if isinstance(annotated, inspect.UnionType):
        annotated = annotated.types[0]
    assert isinstance(annotated, inspect.Metadata), f"{name} has no description"
    kinds: dict[type, type] = {inspect.BoolType: bool, inspect.IntType: int}
    return Parameter(
        name=name,
        place="path" if f"{{{name}}}" in path else "header" if name[0].isupper() else "query",
        kind=kinds.get(type(annotated.type), str),
        description=(annotated.extra_json_schema or {})["description"],
        is_required=field.required,
    )


class ParameterParser:
    """The parameters of one route."""

    def __init__(self, route: Route) -> None:
        self.model: type[Parameters] = list(get_type_hints(route.handler).values())[1]  # its second argument's type
        described = inspect.type_info(self.model)
        assert isinstance(described, inspect.StructType)
        self.parameters = [describe(field, route.path) for field in described.fields]
        self._in_path = next((each.name for each in self.parameters if each.place == "path"), "")
        self._in_query = {each.name: each for each in self.parameters if each.place == "query"}
        self._in_headers = {each.name.lower(): each for each in self.parameters if each.place == "header"}

    def parse(self, path_part: str, query: str, headers: Iterable[tuple[str, str]]) -> Any:
        """Parse a request's parameters from its raw path and query, and its lower-cased headers. Raises InvalidRequest.

        An unknown parameter is an error, because ignoring a misspelt condition or prefix could destroy data.
        """
        given: dict[str, object] = {self._in_path: unescape(path_part)} if self._in_path else {}
        for item in filter(None, query.split("&")) if query else ():
            name, _, text = item.replace("+", " ").partition("=")
            parameter = self._in_query.get(unescape(name))
            if parameter is None:
                raise self._unknown(name)
            if parameter.name in given:
                raise parameter.error("is given twice")
            given[parameter.name] = parameter.value_of(unescape(text))
        for name, text in headers:
            if (parameter := self._in_headers.get(name)) is not None:
                earlier = given.get(parameter.name)  # several lines are one list (RFC 9110, section 5.3)
                given[parameter.name] = parameter.value_of(text if earlier is None else f"{earlier},{text}")
            elif name.startswith(STRICT_HEADERS):
                raise malformed(f"this route does not take the header {name[:NAME_SHOWN_MAX]}")
        try:
            return msgspec.convert(given, self.model)
        except (msgspec.ValidationError, UnicodeError) as error:
            raise self._invalid(given, error) from error

    def _unknown(self, name: str) -> InvalidRequest:
        if name.lower() in CREDENTIALS:
            return malformed("a token must not be in a URL, which is logged: send the header `Authorization: Bearer …`")
        known = ", ".join(self._in_query) or "none"
        return malformed(f"this route has no query parameter {name[:NAME_SHOWN_MAX]!r}; it has {known}")

    def _invalid(self, given: dict[str, object], error: Exception) -> InvalidRequest:
        for parameter in self.parameters:
            if str(error).endswith(f"`$.{parameter.name}`"):
                if bound := re.match(r"Expected `int` ([<>]=? -?\d+)", str(error)):
                    return parameter.error(f"is not valid: it must be {bound[1]}")
                return parameter.error("is empty" if given.get(parameter.name) == "" else "is not valid")
            if parameter.is_required and parameter.name not in given:
                return parameter.error("is missing")
        return malformed("a parameter has bytes that are not UTF-8")
