"""What the commands of the `ringhold` that is imported print, and what a running node serves at its HTTP port."""

import io
import json
import shlex
import sys
from base64 import urlsafe_b64encode
from contextlib import chdir, redirect_stderr, redirect_stdout
from http.client import HTTPConnection
from pathlib import Path

from prometheus_client.parser import text_string_to_metric_families

from ringhold import Client
from ringhold.node.cli.app import main

KINDS = ("json", "plain", "http", "metric")
USAGE = 2
FILES = {"rows.jsonl": '{"id": 1, "city": "Rome"}\nbad\n', "branches.txn": "\nput k v\nget k\n\n"}

COMMANDS = (
    "set k v --index city=Paris",
    "set t 1",
    "set t 1 --ttl 1h --typed-index age=number:36 --previous",
    "set k v --if-absent",
    "get k",
    "get k --stale",
    "get t",
    "get absent",
    "find city Paris --values",
    "find city Paris --stale",
    "explain k",
    "resolve r --request-id 01 --anchor {anchor}",
    "resolve r --request-id 02 --anchor {anchor}",
    "incr n",
    "touch t --ttl 1h",
    "scan --prefix k",
    "scan --prefix k --keys-only",
    "count",
    "indexes",
    "watch r --previous --limit 1 --resume {token}",
    "txn branches.txn",
    "import rows.jsonl --key id --index city",
    "export all.jsonl",
    "delete absent",
    "delete --prefix x --dry-run",
    "delete --prefix x --yes",
    "status",
    "status --watch",
    "health",
    "ring",
    "plan --add 2",
    "scrub",
    "node uncordon node-1",
    "node recommission node-1",
    "cluster set rf=3",
    "cluster get",
    "whoami",
    "role set shop read:orders/",
    "role list",
    "user create root --role admin",
    "user list",
    "token create root",
    "token list",
    "user delete-all --yes",
)
"""They run in this order against a single node. A release that lacks one ends it with the exit code of wrong usage."""

STABLE_VALUES = {"outcome", "state", "liveness", "kind", "existed", "exists", "value", "index_value", "stale"}
"""Keys whose values are the same in every run."""


def output_surface(endpoint, folder):
    """The exit code, the keys of JSON output and the columns of plain output of each command."""
    with Client(endpoint) as client:
        admin = client.admin
        anchor = max(1, admin.topology().partitions[admin.explain("r").partition].log_time_ms)
        token = first_token(client)
        client.set("r", "v", request_id=b"\x01", anchor=anchor)
    surface, options = {}, ["--endpoints", endpoint]
    with chdir(folder):
        for name, text in FILES.items():
            Path(name).write_text(text)
        for line in COMMANDS:
            words = shlex.split(line.format(anchor=anchor, token=token))
            code, output = run([*words, *options, "-o", "json"])
            if code == USAGE:
                continue
            surface[f"json {line}"] = json_words(code, output)
            if words[:2] == ["user", "create"]:
                Path("token").write_text(json.loads(output)["token"])
                options += ["--token-file", "token"]
            else:
                surface[f"plain {line}"] = column_words(run([*words, *options, "-o", "plain"])[1])
    return surface


def with_problems(surface, endpoint):
    """Add what commands report of a degraded cluster, because a single server is healthy. This freezes the cluster."""
    from ringhold.api.backup.continuous.modes import next_mode  # older releases lack these
    from ringhold.api.proto.ringhold.v1.backups_pb2 import ClusterMode

    with Client(endpoint) as client:
        client.admin.backups.change_mode(next_mode(client.admin.backups.mode(), ClusterMode.KIND_FROZEN))
    for line in ("health", "status", "status --watch"):
        surface[f"json {line}"] |= json_words(*run([*line.split(), "--endpoints", endpoint, "-o", "json"]))
    return surface


def json_words(code, output):
    return {f"exit={code}", *(word for line in output.splitlines() for word in key_paths(json.loads(line)))}


def column_words(output):
    """The columns of the last line, and which of them are numbers."""
    columns = [text for line in output.splitlines()[-1:] for text in line.split("\t")]
    return {word for at, text in enumerate(columns, 1) for word in (str(at), f"{at}:number")[: 1 + text.isdecimal()]}


def first_token(client):
    """The token of a watch that begins now."""
    with client.watch("r", with_previous=True) as watch:
        return urlsafe_b64encode(watch.token).decode().rstrip("=")  # the module for this differs between releases


def stopped_surface(data_dir):
    """The keys of the JSON output of commands that need no running node."""
    surface = {}
    for line in ("recover inspect --data-dir {}", "config show --data-dir {} -o json"):
        code, output = run([word.format(data_dir) for word in line.split()])
        if code != USAGE:
            keys = (word for word in key_paths(json.loads(output)) if "=" not in word)
            surface[f"json {line.partition(' --')[0]}"] = {f"exit={code}", *keys}
    return surface


def run(arguments):
    with redirect_stdout(io.TextIOWrapper(io.BytesIO())), redirect_stderr(io.StringIO()):
        code = main(arguments)
        sys.stdout.flush()
        return int(code), sys.stdout.buffer.getvalue().decode()


def key_paths(value, path=""):
    """`nodes[].name` for each key, with the value if it is stable."""
    if isinstance(value, dict):
        return {word for key, each in value.items() for word in (f"{path}.{key}", *key_paths(each, f"{path}.{key}"))}
    if isinstance(value, list):
        return {word for each in value for word in key_paths(each, f"{path}[]")}
    return {f"{path}={json.dumps(value)}"} if path.rpartition(".")[2] in STABLE_VALUES else set()


def http_surface(address):
    """The answers of the health checks, and the type and the labels of each metric."""
    surface = {}
    for path in ("/health/live", "/health/ready", "/metrics"):
        connection = HTTPConnection(address, timeout=30)
        connection.request("GET", path)
        response = connection.getresponse()
        text = response.read().decode()
        connection.close()
        surface[f"http {path}"] = {str(response.status), *(text.split() if path != "/metrics" else ())}
    return surface | metric_surface(text)


def metric_surface(text):
    return {
        f"metric {family.name}": {
            family.type,
            *(label_word(*pair) for each in family.samples for pair in each.labels.items()),
        }
        for family in text_string_to_metric_families(text)
    }


def label_word(label, value):
    """Which requests a node has answered, and how, depends on the run, and so do the versions and the date."""
    return label if label in ("method", "reason", "version", "python", "day") else f"{label}={value}"
