"""Divides a machine between the processes of `serve --processes`. See docs/operate/capacity-planning.md."""

import os
import secrets
from collections.abc import Container
from pathlib import Path

from ...api.limits import MIB
from ...core.text.addresses import is_loopback, parse_address
from ...ring.node import NAME_CHARACTERS_MAX, first_process_name, process_name
from ..base.memory_budget import BUDGET_BYTES_MIN, cgroup_quotas
from ..config import PORT_STEP, PROCESSES_MAX, NodeConfig
from ..state.datadir.cluster_secret import SECRET_FILE
from ..state.datadir.directory import read_identity
from ..state.datadir.disk_space import RESERVE_BYTES_DEFAULT_MAX, RESERVE_SHARE_OF_DEVICE
from ..state.datadir.process_directories import further_members, process_directory

PORT_MAX = 65_535

AUTO_BUDGET_BYTES_MIN = 512 * MIB
"""`auto` gives each process at least this. With less, the budget is no bound."""


class DivisionRefused(Exception):
    """The machine can't run this number of processes. The message says why, and what to do."""


def usable_cores(root: Path = Path("/")) -> int:
    """The whole cores that the CPU affinity and the cgroups allow, at least 1. `root` is that of the file system."""
    cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    return max(1, min([cores, *cgroup_quotas(root)]))


def fitting_processes(config: NodeConfig) -> int:
    """The number of processes that the setting asks for on this machine, whatever the data directory has."""
    if config.processes != "auto":
        return config.processes
    return max(1, min(usable_cores(), config.memory.total_bytes // AUTO_BUDGET_BYTES_MIN, PROCESSES_MAX))


def count_processes(config: NodeConfig) -> int:
    """The number of processes to run. It includes each one with replicas.

    Raises DivisionRefused and DataDirectoryError.
    """
    count = fitting_processes(config)
    needed = max(further_members(config.data_dir), default=1)  # the highest process whose node is still a member
    if needed > count and config.processes != "auto":
        raise DivisionRefused(f"--processes must be at least {needed}, not {count}: {how_to_shrink(config, count)}")
    count = max(count, needed)
    budget_bytes = config.memory.total_bytes
    if budget_bytes // count < BUDGET_BYTES_MIN:
        advice = how_to_shrink(config, budget_bytes // BUDGET_BYTES_MIN) if count == needed else "or lower --processes"
        raise DivisionRefused(
            f"{count} processes need a memory budget of {count * BUDGET_BYTES_MIN // MIB} MiB, but it is "
            f"{budget_bytes // MIB} MiB. Raise --memory-bytes or the limit of the container; {advice}"
        )
    check_ports(config, count)
    return count


def how_to_shrink(config: NodeConfig, count: int) -> str:
    """What an operator must do before only `count` processes can run."""
    members = {number: each for number, each in further_members(config.data_dir).items() if number > count}
    names = ", ".join(each.name for each in members.values())
    directories = ", ".join(str(process_directory(config.data_dir, number)) for number in members)
    return (
        f"the data directory has replicas of {names}. To run only {count}, first run `ringhold node decommission NAME` "
        f"for each of these while all processes run. If the cluster has already removed them, delete {directories}"
    )


def check_ports(config: NodeConfig, count: int) -> None:
    for grpc, http in ((config.grpc, config.http), (config.grpc_address, config.http_address)):
        (grpc_host, grpc_port), (http_host, http_port) = parse_address(grpc), parse_address(http)
        span = PORT_STEP * (count - 1)
        if max(grpc_port, http_port) + span > PORT_MAX:
            raise DivisionRefused(f"{count} processes need ports above {PORT_MAX}: use lower ones than {grpc}, {http}")
        distance = abs(grpc_port - http_port)
        if grpc_host == http_host and distance % PORT_STEP == 0 and 0 < distance <= span:
            raise DivisionRefused(
                f"each process adds {PORT_STEP} to the ports, so those from {grpc} and {http} would collide: "
                f"choose neighbouring ports, or ports that are more than {span} apart"
            )


def machine_name(config: NodeConfig, certificate_name: str | None) -> str:
    """The name of the first process, as a single node would choose it.

    Raises DivisionRefused and DataDirectoryError.
    """
    stored = read_identity(config.data_dir) or next(iter(further_members(config.data_dir).values()), None)
    default = first_process_name(stored.name) if stored else certificate_name or f"node-{secrets.token_hex(3)}"
    name = config.name or default
    if len(process_name(name, PROCESSES_MAX)) > NAME_CHARACTERS_MAX:
        raise DivisionRefused(f"--name leaves no room for the number of a process in {NAME_CHARACTERS_MAX} characters")
    return name


def shifted(address: str, number: int) -> str:
    """The address of a process, from that of the first one.

    >>> shifted("[::1]:50051", 3)
    '[::1]:50055'
    """
    host, _, port = address.rpartition(":")
    return f"{host}:{int(port) + PORT_STEP * (number - 1)}"


def process_config(machine: NodeConfig, number: int, given: Container[str]) -> NodeConfig:
    """One process's settings. `machine` has a name and a number of processes. `given` names the explicit settings."""
    count = machine.processes
    assert isinstance(count, int), "the supervisor has counted them"
    own = {
        "name": process_name(machine.name, number),
        "data_dir": process_directory(machine.data_dir, number),
        "cluster_secret_file": machine.cluster_secret_file or machine.data_dir / SECRET_FILE,
        "grpc": shifted(machine.grpc, number),
        "http": shifted(machine.http, number),
        "advertise_grpc": shifted(machine.grpc_address, number),
        "advertise_http": shifted(machine.http_address, number),
        "memory_bytes": machine.memory.total_bytes // count,
        "row_cache_bytes": machine.row_cache_bytes // count,
        # Rounded up, because 0 has a meaning of its own.
        "snapshot_bytes_per_s_max": -(-machine.snapshot_bytes_per_s_max // count),
        "scrub_bytes_per_s": -(-machine.scrub_bytes_per_s // count),
        "disk_reserve_bytes": shared_reserve_bytes(machine, count),
    }
    return machine.model_copy(update=own | formation_settings(machine, number, count)).within_memory(given)


def formation_settings(machine: NodeConfig, number: int, count: int) -> dict[str, object]:
    """A process's seeds and `bootstrap_expect`. Only the first process acts on the latter: see `expected_founders`."""
    seeds, expected = machine.seeds, machine.bootstrap_expect
    if not seeds:  # a cluster by itself, in which each process must be able to find the others
        seeds = tuple(shifted(machine.http_address, each) for each in range(1, count + 1))
        expected = expected or (1 if is_loopback(parse_address(machine.http_address)[0]) else None)
    if number == 1:
        return {"seeds": seeds, "bootstrap_expect": expected}
    return {"seeds": tuple(dict.fromkeys((*seeds, machine.http_address))), "bootstrap_expect": expected}


def shared_reserve_bytes(machine: NodeConfig, count: int) -> int:
    """The disk reserve of each process. It is not divided, because all watch the free space of the same device.

    The default covers what is written between two checks, so it grows with the number of writers.
    """
    if machine.disk_reserve_bytes is not None:
        return machine.disk_reserve_bytes
    directory = machine.data_dir.absolute()
    device = os.statvfs(next(each for each in (directory, *directory.parents) if os.path.exists(each)))
    return min(count * RESERVE_BYTES_DEFAULT_MAX, device.f_blocks * device.f_frsize // RESERVE_SHARE_OF_DEVICE)
