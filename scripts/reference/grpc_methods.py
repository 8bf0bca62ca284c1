"""The gRPC reference, from the comments of the .proto files and the method table of the server."""

from ringhold.node.server.methods import METHODS, SERVICES

from . import Undescribed
from .markdown import paragraphs, table
from .permissions import permission_text
from .protos import Definition, definitions, method_comments


def without_subject(comment: str, name: str) -> str:
    """Turns "Get returns a record." into "Returns a record.", because the row already starts with the name."""
    if comment.startswith(f"{name} is "):
        return comment
    predicate = comment.removeprefix(f"{name} ")
    return predicate[0].upper() + predicate[1:]


def service_section(service: Definition) -> str:
    full_name = f"{service.package}.{service.name}"
    rows = []
    for name, comment in method_comments(service).items():
        if not comment:
            raise Undescribed(f"the method {full_name}/{name} needs a comment")
        rows.append((f"`{name}`", without_subject(comment, name), permission_text(METHODS[f"{full_name}/{name}"])))
    return paragraphs(f"### {full_name}", service.comment) + table(("method", "description", "permission"), rows)


def service_sections() -> str:
    services = {f"{service.package}.{service.name}": service for service in definitions("service")}
    return "".join(service_section(services[name]) for name in SERVICES)
