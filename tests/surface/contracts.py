"""The contracts of a version: its public .proto files and its OpenAPI document."""

import json
import re
import subprocess
import sysconfig
from pathlib import Path

from google.protobuf.descriptor_pb2 import FileDescriptorSet

from .facts import PROTO

BUF = Path(sysconfig.get_path("scripts"), "buf")
BUF_CONFIG = json.dumps({"version": "v2", "breaking": {"use": ["WIRE", "RPC_NO_DELETE", "SERVICE_NO_DELETE"]}})
PUBLIC_PROTOS = ("api/*.proto", "ringhold/v1/*.proto")
STATEMENT_START = re.compile(r"^(?=syntax|package|import|service|message|enum)", re.MULTILINE)


def proto_lines(package):
    """One line for each statement of the public .proto files, without comments and options of files."""
    folder, lines = package / "api" / "proto", []
    for file in sorted(file for pattern in PUBLIC_PROTOS for file in folder.glob(pattern)):
        text = re.sub(r"//.*|^option .*", "", file.read_text(), flags=re.MULTILINE)
        statements = filter(None, (" ".join(each.split()) for each in STATEMENT_START.split(text)))
        lines += [f"{PROTO}{file.relative_to(folder)}: {statement}\n" for statement in statements]
    return "".join(lines)


def write_protos(text, folder):
    """Writes the files that the lines of `proto_lines` in a text stand for. Returns the folder."""
    for name, statement in re.findall(rf"^{PROTO}(\S+): (.*)", text, re.MULTILINE):
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        with (folder / name).open("a") as file:
            print(statement, file=file)
    return folder


def wire_breaks(release_folder, present_folder):
    """What `buf breaking` finds that compiled stubs of the release would notice."""
    command = [BUF, "breaking", present_folder, "--against", release_folder]
    done = subprocess.run(
        [*command, "--config", BUF_CONFIG, "--against-config", BUF_CONFIG], capture_output=True, text=True, check=False
    )
    assert (done.returncode, bool(done.stdout)) in ((0, False), (100, True)), done.stderr
    return done.stdout.splitlines()


def lost_stub_names(release_folder, stubs):
    """The messages, fields and enumerations of a release that the generated modules, by file name, lack."""
    image = subprocess.check_output([BUF, "build", release_folder, "--as-file-descriptor-set", "--output", "-"])
    lost = set()
    for file in FileDescriptorSet.FromString(image).file:
        module = stubs[Path(file.name).stem]
        names = [*file.message_type, *file.enum_type, *(value for enum in file.enum_type for value in enum.value)]
        lost |= {each.name for each in names if not hasattr(module, each.name)}
        for message in (each for each in file.message_type if each.name not in lost):
            fields = getattr(module, message.name).DESCRIPTOR.fields_by_name
            lost |= {f"{message.name}.{field.name}" for field in message.field if field.name not in fields}
    return lost


def openapi_surface(document):
    """`route` has parameters, statuses and headers. `schema` has properties, their types and their values."""
    surface, schemas = {}, document["components"]["schemas"]
    bodies = []
    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            words = surface[f"route {method.upper()} {path}"] = set()
            for parameter in (resolved(document, each) for each in operation.get("parameters", ())):
                name = f"{parameter['in']}:{parameter['name']}"
                words |= {name, f"!{name}"} if parameter.get("required") else {name}
            for status, response in operation["responses"].items():
                headers = resolved(document, response).get("headers", ()) if status < "400" else ()
                words |= {status, *(f"{status}:{header}" for header in headers)}
            bodies.append(operation.get("requestBody"))
    in_requests = referenced(bodies, schemas)
    for name, schema in schemas.items():
        words = surface[f"schema {name}"] = set()
        for key, value in schema.get("properties", {}).items():
            options = value.get("anyOf", [value])
            words |= {f"{key}:{kind}" for each in options for kind in types_of(each)}
            words |= {f"{key}={choice}" for each in options for choice in each.get("enum", ())}
        # A program has to send what a request requires, and may rely on what an answer always has.
        words |= {f"!{key}" if name in in_requests else f"always:{key}" for key in schema.get("required", ())}
    return surface


def resolved(document, part):
    if "$ref" in part:
        *_, section, name = part["$ref"].split("/")
        return document["components"][section][name]
    return part


def types_of(schema):
    kinds = schema.get("type") or schema.get("$ref", "").rpartition("/")[2]
    return kinds if isinstance(kinds, list) else [kinds]


def referenced(part, schemas):
    """The names of the schemas that a part of the document uses, also through others."""
    found, waiting = set(), [part]
    while waiting:
        names = set(re.findall(r'"#/components/schemas/([^"]+)"', json.dumps(waiting.pop()))) - found
        found |= names
        waiting += [schemas[name] for name in names]
    return found
