"""The settings of a node: precedence of their sources, validation and error messages. Also the format of the log."""

import io
import json
import logging
import os
from collections.abc import Iterator
from dataclasses import asdict
from pathlib import Path

import pytest
import structlog
from msgspec import convert
from support.serve_settings import load_config

from ringhold.api.limits import Limits
from ringhold.api.views.errors import CommandFailed
from ringhold.node.cli.described_settings import described_settings
from ringhold.node.cli.settings import settings_in_environment, settings_in_file
from ringhold.node.config import NodeConfig
from ringhold.node.logs import configure_logs, get_logger
from ringhold.ring.node import NodeDescriptor


@pytest.fixture(autouse=True)
def clean_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.startswith(("RINGHOLD_", "KUBERNETES_"))]:
        monkeypatch.delenv(name)


def toml(folder: Path, text: str) -> Path:
    path = folder / "ringhold.toml"
    path.write_text(text)
    return path


def test_defaults(tmp_path: Path) -> None:
    """Only the data directory is required. The node then listens on loopback and advertises the same addresses."""
    config = load_config({"data_dir": str(tmp_path)}, None)
    assert config == NodeConfig(data_dir=tmp_path)
    assert (config.grpc_address, config.http_address) == ("127.0.0.1:50051", "127.0.0.1:50052")
    assert config.limits == Limits()


def test_the_longest_names_fit_into_the_description_of_a_node() -> None:
    """A name that the settings accept is accepted by other nodes, too."""
    config = NodeConfig(data_dir=Path("d"), name=128 * "n", zone=128 * "z", host=253 * "h")
    node = NodeDescriptor("id", config.name, config.grpc, config.http, config.host, config.zone, config.weight)
    assert convert(asdict(node), NodeDescriptor) == node


def test_precedence(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A flag overrides a variable, a variable overrides the file, and the file overrides the default."""
    file = toml(tmp_path, 'data_dir = "d"\nname = "file"\nzone = "file"\nhost = "file"')
    monkeypatch.setenv("RINGHOLD_NAME", "environment")
    monkeypatch.setenv("RINGHOLD_ZONE", "environment")
    config = load_config({"name": "flag"}, file)
    assert (config.name, config.zone, config.host, config.weight) == ("flag", "environment", "file", 1)


def test_file_from_environment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """RINGHOLD_CONFIG is the path of the file, unless --config is given."""
    monkeypatch.setenv("RINGHOLD_CONFIG", str(toml(tmp_path, 'data_dir = "from-file"')))
    assert load_config({}, None).data_dir == Path("from-file")


def test_types(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Flags and variables separate list items by commas. An empty variable is ignored."""
    file = toml(tmp_path, 'data_dir = "d"\nseeds = ["a:1", "b:2"]\nbootstrap_expect = 2\ndrain_timeout_s = 1.5')
    monkeypatch.setenv("RINGHOLD_NAME", "")
    assert load_config({}, file).seeds == ("a:1", "b:2")
    assert load_config({}, file).drain_timeout_s == 1.5
    assert load_config({}, file).name == ""
    monkeypatch.setenv("RINGHOLD_SEEDS", "c:3, d:4,")
    assert load_config({}, file).seeds == ("c:3", "d:4")
    assert load_config({"seeds": "e:5", "weight": "7"}, file) == NodeConfig(
        data_dir=Path("d"), seeds=("e:5",), bootstrap_expect=2, drain_timeout_s=1.5, weight=7
    )


def test_limits_merge(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The file and the environment can each set single limits. The others keep their defaults."""
    file = toml(tmp_path, 'data_dir = "d"\n[limits]\nkey_bytes_max = 10\nindex_entries_max = 5')
    monkeypatch.setenv("RINGHOLD_LIMITS__KEY_BYTES_MAX", "20")
    assert load_config({}, file).limits == Limits(key_bytes_max=20, index_entries_max=5)


def test_every_setting_has_a_variable(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each field of NodeConfig can be set by its environment variable."""
    values = {
        **dict.fromkeys(("grpc", "http"), "127.0.0.9:1"),
        **dict.fromkeys(("advertise_grpc", "advertise_http"), "h:1"),
        "bootstrap_expect": "1",
        "cors_origins": "http://localhost:3000",
        "disk_reserve_bytes": "5",
        "drain_timeout_s": "3",
        "engine": "rocksdb",
        "kubernetes_api": "https://10.0.0.1:443",
        "log_format": "json",
        "log_level": "debug",
        "memory_bytes": "536870912",
        "on_sigterm": "leave",
        "partitions": "128",
        "processes": "auto",
        "reads": "quorum",
        "replication_factor": "5",
        "round_trip_ms_max": "200",
        "row_cache_bytes": "0",
        "scrub_bytes_per_s": "0",
        "seeds": "s:1",
        "slow_request_ms": "50",
        "snapshot_bytes_per_s_max": "0",
        "sync_wait_ms_max": "0.5",
        "console": "true",
        "direct": "true",
        "insecure": "true",
        "tls_client_auth": "true",
        "trace_keys": "true",
        "trust": "host",
        "weight": "3",
    }
    tls_files = dict.fromkeys(("tls_cert_file", "tls_key_file", "tls_ca_file"), "file")
    for setting in (name for name in NodeConfig.model_fields if name != "limits"):
        value = values.get(setting, "text")
        flags = {} if setting == "data_dir" else {"data_dir": str(tmp_path)}
        flags |= {name: file for name, file in tls_files.items() if setting.startswith("tls") and name != setting}
        with monkeypatch.context() as environment:
            environment.setenv(f"RINGHOLD_{setting.upper()}", value)
            loaded = getattr(load_config(flags, None), setting)
        assert loaded == (value,) if isinstance(loaded, tuple) else loaded == type(loaded)(value), setting


def test_the_kubernetes_api_is_found_in_the_environment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Only with `on_sigterm` kubernetes. The setting overrides the variables that the kubelet sets."""
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.0.0.1")
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", "6443")
    flags = {"data_dir": str(tmp_path), "name": "r-3"}
    assert load_config(flags, None).kubernetes_api is None
    flags["on_sigterm"] = "kubernetes"
    assert load_config(flags, None).kubernetes_api == "https://10.0.0.1:6443"
    monkeypatch.setenv("RINGHOLD_KUBERNETES_API", "http://127.0.0.1:8001/")
    assert load_config(flags, None).kubernetes_api == "http://127.0.0.1:8001/"


@pytest.mark.parametrize(
    ("flags", "sentence"),
    [
        ({"grpc": "x"}, "--grpc: 'x' is not an address: write host:port or [v6]:port"),
        ({"weight": "two"}, "--weight: must be a whole number from 1 to 256, not 'two'"),
        ({"weight": "0"}, "--weight: must be a whole number from 1 to 256, not '0'"),
        ({"engine": "leveldb"}, "--engine: must be sqlite or rocksdb, not 'leveldb'"),
        ({"partitions": "63"}, "--partitions: 63 is not a power of two"),
        ({"replication_factor": "0"}, "--replication-factor: must be a whole number from 1 to 9, not '0'"),
        ({"reads": "dirty"}, "--reads: must be lease or quorum, not 'dirty'"),
        ({"replication_factor": "10"}, "--replication-factor: must be a whole number from 1 to 9, not '10'"),
        ({"log_format": "xml"}, "--log-format: must be text or json, not 'xml'"),
        ({"http": "127.0.0.1:50051"}, "--http: gRPC and HTTP can't use the same address, 127.0.0.1:50051"),
        ({"advertise_http": "[::]:1"}, "--advertise-http: others can't connect to [::]:1: use an address of this"),
        (
            {"http": "0.0.0.0:1", "advertise_http": "127.0.0.1:1", "seeds": "127.0.0.1:1,b:1"},
            "--advertise-http: b can't reach 127.0.0.1:1: set --advertise-http and --advertise-grpc",
        ),
        ({"grpc": "0.0.0.0:1"}, "--advertise-grpc: others can't connect to 0.0.0.0:1: set --advertise-grpc to an"),
        ({"on_sigterm": "run"}, "--on-sigterm: must be restart, wait, leave or kubernetes, not 'run'"),
        ({"on_sigterm": "kubernetes"}, "--on-sigterm: with kubernetes, --name must be the name of the pod, NAME-"),
        (
            {"on_sigterm": "kubernetes", "name": "r-0"},
            "--on-sigterm: kubernetes works only in a pod: KUBERNETES_SERVICE_HOST is not set",
        ),
        ({"bootstrap_expect": "3"}, "--bootstrap-expect: 3 nodes that form a cluster together need seeds"),
        ({"bootstrap_expect": "0"}, "--bootstrap-expect: must be a whole number from 1 to 1,000, not '0'"),
        ({"bootstrap_expect": "1", "seeds": "a:1"}, "--bootstrap-expect: with 1, a node that has lost its disk would"),
        ({"seeds": "a:1,b:1,a:1"}, "--seeds: a:1 is given twice"),
        ({"cluster": ""}, "--cluster: '' is not a name"),
        ({"name": "a b"}, "--name: 'a b' is not a name"),
        ({"zone": 129 * "z"}, "--zone: must be a string of at most 128 characters, not 'zzz"),
        ({"data_dir": ""}, "--data-dir: '' is not a path"),
        ({"grpc": "10.0.0.1:1"}, "--insecure: other machines can connect to this node, and nothing is encrypted: set"),
        ({"http": "[::]:1", "advertise_http": "h:1"}, "--insecure: other machines can connect to this node"),
        ({"tls_cert_file": "a"}, "--tls-key-file: TLS needs this file, too, because tls_cert_file is set"),
        ({"tls_client_auth": "true"}, "--tls-cert-file: TLS needs this file, too, because tls_client_auth is set"),
        ({"tls_client_auth": "si"}, "--tls-client-auth: must be true or false, not 'si'"),
    ],
)
def test_invalid_flags(flags: dict[str, str], sentence: str, tmp_path: Path) -> None:
    """The message begins with the name of the invalid flag."""
    with pytest.raises(CommandFailed) as caught:
        load_config({"data_dir": str(tmp_path), **flags}, None)
    assert str(caught.value).startswith(sentence)


def test_kubernetes_api_must_be_safe(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The node sends its token to an encrypted address, or to a proxy on the same machine."""
    for url, reason in {
        "10.0.0.1:443": "'10.0.0.1:443' is not https://host:port",
        "https://h": "'h' is not an address: write host:port",
        "http://10.0.0.1:80": "http://10.0.0.1:80 would send the token unencrypted",
    }.items():
        monkeypatch.setenv("RINGHOLD_KUBERNETES_API", url)
        with pytest.raises(CommandFailed, match=f"^RINGHOLD_KUBERNETES_API: {reason}"):
            load_config({"data_dir": str(tmp_path)}, None)


def test_origin_of_variables(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """If a value came from a variable, the message contains the name of the variable."""
    monkeypatch.setenv("RINGHOLD_LIMITS__KEY_BYTES_MAX", "-5")
    with pytest.raises(
        CommandFailed, match=r"^RINGHOLD_LIMITS__KEY_BYTES_MAX: must be a whole number, at least 1, not '-5'"
    ):
        load_config({"data_dir": str(tmp_path)}, None)
    monkeypatch.setenv("RINGHOLD_LIMITS__KEY_BYTES_MAX", "5")
    monkeypatch.setenv("RINGHOLD_LIMITS__PAGE_BYTES_MAX", "5000000")
    with pytest.raises(CommandFailed, match=r"^RINGHOLD_LIMITS__PAGE_BYTES_MAX: 5000000 bytes exceed message_bytes"):
        load_config({"data_dir": str(tmp_path)}, None)


def test_origin_of_file(tmp_path: Path) -> None:
    """If a value came from the file, the message contains file, line and key. An overridden value is not validated."""
    file = toml(tmp_path, 'data_dir = "d"\nweight = "x"')
    with pytest.raises(CommandFailed) as caught:
        load_config({}, file)
    assert str(caught.value) == f"{file}:2: weight: must be a whole number from 1 to 256, not 'x'"
    assert load_config({"weight": "2"}, file).weight == 2


@pytest.mark.parametrize(
    ("text", "sentence"),
    [
        ("wieght = 1", "2: wieght is not a setting, did you mean weight?"),
        ("[limits]\nkey_bytes = 1", "3: limits.key_bytes is not a setting, did you mean limits.key_bytes_max?"),
        ("[other]\nx = 1", "3: other.x is not a setting"),
        (
            "require_users = true",
            "2: require_users is not a setting: remove it. If it was on, set trust to host instead",
        ),
        ("limits = 5", "2: limits is not a setting, did you mean limits.key_bytes_max?"),
    ],
)
def test_unknown_key(text: str, sentence: str, tmp_path: Path) -> None:
    """A key that is not a setting is an error. The message suggests a similar setting."""
    file = toml(tmp_path, f'data_dir = "d"\n{text}')
    with pytest.raises(CommandFailed) as caught:
        load_config({}, file)
    assert str(caught.value) == f"{file}:{sentence}"


@pytest.mark.parametrize(
    ("text", "sentence"),
    [
        ("weight = true", "weight: must be a whole number from 1 to 256, not True"),
        ("drain_timeout_s = nan", "drain_timeout_s: must be a number from 0 to 3,600, not nan"),
        ("name = 5", "name: must be a string of at most 128 characters, not 5"),
        ("seeds = 5", "seeds: must be a list of strings, not 5"),
        ("seeds = [\n'a:1',\n'b']", "seeds: 'b' is not an address: write host:port or [v6]:port"),
    ],
)
def test_wrong_types_in_the_file(text: str, sentence: str, tmp_path: Path) -> None:
    """The message contains what is allowed. A boolean is not a number. The line is the first one of the setting."""
    file = toml(tmp_path, f'data_dir = "d"\n{text}\n')
    with pytest.raises(CommandFailed) as caught:
        load_config({}, file)
    assert str(caught.value) == f"{file}:2: {sentence}"


def test_the_variable_for_require_users_names_trust(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The most similar name is that of `first_users_dir`, which does something else."""
    monkeypatch.setenv("RINGHOLD_REQUIRE_USERS", "true")
    with pytest.raises(CommandFailed, match="set trust to host"):
        load_config({"data_dir": str(tmp_path)}, None)


def test_unknown_variables(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A RINGHOLD_ variable that is not a setting is an error."""
    for name in ("RINGHOLD_PARTITION", "RINGHOLD_LIMITS", "RINGHOLD_LIMITS__KEYS", "RINGHOLD_X"):
        with monkeypatch.context() as environment:
            environment.setenv(name, "1")
            with pytest.raises(CommandFailed, match=f"^{name} is not a setting"):
                load_config({"data_dir": str(tmp_path)}, None)


def test_foreign_variables(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Variables that Kubernetes sets for Services named ringhold…, and those of the client, are ignored."""
    for name in (
        "RINGHOLD_SERVICE_HOST",
        "RINGHOLD_SERVICE_PORT_GRPC",
        "RINGHOLD_PORT",
        "RINGHOLD_PORT_50051_TCP_ADDR",
        "RINGHOLD_CLIENT_SERVICE_HOST",
        "RINGHOLD_CLIENT_PORT_50051_TCP",
        "RINGHOLD_ENDPOINTS",
    ):
        monkeypatch.setenv(name, "tcp://10.0.0.1:50051")
    assert load_config({"data_dir": str(tmp_path)}, None) == NodeConfig(data_dir=tmp_path)


def test_no_data_dir() -> None:
    """If the data directory is missing, the message lists the three ways to set it."""
    with pytest.raises(
        CommandFailed, match=r"^data_dir is missing: set --data-dir, RINGHOLD_DATA_DIR or data_dir in the file$"
    ):
        load_config({}, None)


def test_unreadable_files(tmp_path: Path) -> None:
    """The message contains the path of a file that is missing or is not TOML. A byte order mark is accepted."""
    file = tmp_path / "f.toml"
    invalid = (b"a = ", b"a = " + b"[" * 5_000, b"a = " + b"9" * 5_000)
    for content, message in (
        (None, "can't be"),
        (b"\xff", "can't be read: it is not UTF-8"),
        *((each, "is not TOML") for each in invalid),
    ):
        if content is not None:
            file.write_bytes(content)
        with pytest.raises(CommandFailed) as caught:
            load_config({}, file)
        assert str(caught.value).startswith(f"{file} {message}")
    file.write_text('data_dir = "d"', encoding="utf-8-sig")
    assert load_config({}, file).data_dir == Path("d")


@pytest.fixture
def logs() -> Iterator[io.StringIO]:
    root = logging.getLogger()
    handlers, level = root.handlers[:], root.level
    yield io.StringIO()
    root.handlers[:] = handlers
    root.setLevel(level)
    structlog.reset_defaults()


def test_text_log(logs: io.StringIO) -> None:
    """A line has time, level, component, event and fields. Values with special characters are quoted."""
    configure_logs("info", "text", logs)
    logger = get_logger("gossip")
    logger.debug("suppressed")
    logger.info("ready", grpc="h:1", words="two words\nand a line", empty="", count=3)
    (line,) = logs.getvalue().splitlines()
    time, rest = line.split(" ", 1)
    assert time.endswith("Z")
    assert rest == 'info    gossip ready grpc=h:1 words="two words\\nand a line" empty="" count=3'


def test_json_log(logs: io.StringIO) -> None:
    """Each event is one JSON object on one line, including tracebacks and bytes."""
    configure_logs("info", "json", logs)
    try:
        raise ValueError("broken\nin two")
    except ValueError:
        get_logger("storage").exception("failed", key=b"\xff")
    (line,) = logs.getvalue().splitlines()
    event = json.loads(line)
    assert (event["level"], event["component"], event["event"]) == ("error", "storage", "failed")
    assert "broken\nin two" in event["exception"]
    assert event["key"] == "b'\\xff'"


def test_library_log(logs: io.StringIO) -> None:
    """Log records of libraries have the same form. Line breaks are replaced by spaces."""
    configure_logs("warning", "text", logs)
    logging.getLogger("aiohttp.server").warning("bad %s\nbody", "request")
    logging.getLogger("aiohttp.server").info("suppressed")
    (line,) = logs.getvalue().splitlines()
    assert line.split(" ", 1)[1] == "warning aiohttp.server bad request body"


@pytest.mark.parametrize("origin", ["*", "null", "example.com", "https://example.com/"])
def test_only_origins_can_be_allowed(origin: str) -> None:
    """A wildcard would open the node to every page, and the others would never match."""
    with pytest.raises(ValueError, match="is not an origin"):
        NodeConfig(data_dir=Path("d"), cors_origins=(origin,))


def test_flags_of_serve() -> None:
    """Settings that are rarely changed have no flag."""
    without = {name for name, setting in described_settings().items() if not setting.flag}
    assert {name for name in without if not name.startswith("limits.")} == {
        "cors_origins",
        "http_host_names",
        "drain_timeout_s",
        "row_cache_bytes",
        "snapshot_bytes_per_s_max",
        "scrub_bytes_per_s",
        "sync_wait_ms_max",
        "stateful_set",
        "peers_service",
        "first_users_dir",
        "owner_token_file",
        "kubernetes_api",
        "kubernetes_account",
    }


def test_which_settings_leave_a_node_open(tmp_path: Path) -> None:
    """One port beyond loopback and `trust=everyone` do, unless another setting asks for credentials."""
    tls = {"tls_cert_file": "n.crt", "tls_key_file": "n.key", "tls_ca_file": "ca.crt"}

    def is_open(**settings: object) -> bool:
        return NodeConfig.model_validate({"data_dir": tmp_path, **settings}).is_open_without_users

    assert not is_open(trust="everyone")
    for remote in ({"grpc": "10.0.0.1:50051"}, {"http": "10.0.0.1:50052"}):
        assert is_open(**remote, insecure=True, trust="everyone")
        assert is_open(**remote, **tls, trust="everyone")
        assert not is_open(**remote, insecure=True)
        assert is_open(**remote, insecure=True, trust="gateway")
        assert not is_open(**remote, insecure=True, trust="host")
        assert not is_open(**remote, **tls, insecure=True)
        assert not is_open(**remote, **tls, trust="everyone", tls_client_auth=True)
        assert not is_open(**remote, insecure=True, trust="everyone", owner_token_file="token")


def test_the_variables_of_clients_do_not_keep_a_node_from_starting() -> None:
    """The guide on users exports a token in the shell."""
    names = ("TOKEN", "TOKEN_FILE", "CONTEXT", "CONTEXTS_FILE")
    assert settings_in_environment({f"RINGHOLD_{name}": "x" for name in names}) == {}


def test_a_long_file_is_read_once_or_refused(tmp_path: Path) -> None:
    """A value of 60,000 lines took many minutes."""
    file = tmp_path / "long.toml"
    file.write_text("seeds = [" + "\n" * 60_000 + "]\nzone = 'a'")
    assert settings_in_file(file)["zone"].source == f"{file}:60002"
    file.write_text("\n" * 70_000)
    with pytest.raises(CommandFailed, match="has more than 65536 bytes"):
        settings_in_file(file)
