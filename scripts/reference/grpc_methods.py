"""The gRPC reference, from the comments of the .proto files and the method table of the server."""

from ringhold.node.server.methods import METHODS, SERVICES

from . import Undescribed
from .markdown import paragraphs, table
from .permissions import permission_text
from .protos import Definition, definitions, method_comments

FOR_OWN_CLIENTS = {"ringhold.v1.Backups": "backups.proto", "ringhold.v1.Turns": "turns.proto"}
"""Services that only Ringhold's own clients call, and their files. The page has only their methods' permissions."""


def without_subject(comment: str, name: str) -> str:
    """Turns "Get returns a record." into "Returns a record.", because the row already starts with the name."""
    if comment.startswith(f"{name} is "):
        return comment
    predicate = comment.removeprefix(f"{name} ")
    return predicate[0].upper() + predicate[1:]


def permissions_table(rows: list[tuple[str, str, str]]) -> str:
    methods_by_permission: dict[str, list[str]] = {}
    for method, _, permission in rows:
        methods_by_permission.setdefault(permission, []).append(method)
    grouped = [(", ".join(methods), permission) for permission, methods in methods_by_permission.items()]
    return table(("methods", "permission"), grouped)


def service_section(service: Definition) -> str:
    full_name = f"{service.package}.{service.name}"
    rows = []
    for name, comment in method_comments(service).items():
        if not comment:
            raise Undescribed(f"the method {full_name}/{name} needs a comment")
        rows.append((f"`{name}`", without_subject(comment, name), permission_text(METHODS[f"{full_name}/{name}"])))
    if full_name in FOR_OWN_CLIENTS:
        pointer = f"Applications do not need to call it. `{FOR_OWN_CLIENTS[full_name]}` describes the methods."
        return paragraphs(f"### {full_name}", service.comment, pointer) + permissions_table(rows)
    return paragraphs(f"### {full_name}", service.comment) + table(("method", "description", "permission"), rows)


def service_sections() -> str:
    services = {f"{service.package}.{service.name}": service for service in definitions("service")}
    return "".join(service_section(services[name]) for name in SERVICES)
