"""A container as a process in its own namespaces, with its probes and hooks."""

import asyncio
import json
import os
import signal
import time
from asyncio.subprocess import DEVNULL, PIPE, STDOUT, Process
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from aiohttp import ClientError, ClientSession, TCPConnector
from external.kubernetes.kubelet.sandbox import Missing, Sandbox, expand
from external.kubernetes.places import LOGS, image_folder

ENTER = Path(__file__).with_name("enter.sh")
BEFORE_THE_COMMAND = {"unshare", "enter.sh", "chroot", "setpriv", "env"}


def timestamp() -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())


class Container:
    def __init__(self, sandbox: Sandbox, spec: dict, changed: Callable[[], None]) -> None:
        self._sandbox, self.spec, self._changed = sandbox, spec, changed
        self._security = sandbox.security | spec.get("securityContext", {})
        self.log = LOGS / f"{sandbox.namespace}_{sandbox.name}_{spec['name']}.log"
        self.log_offset = 0
        """Where the output of the latest start begins. The file also has that of earlier pods of this name."""
        self.state: dict = {"waiting": {"reason": "ContainerCreating"}}
        self.is_ready = False
        self._starts = 0
        self._process: Process | None = None
        self._pid = 0
        self._as_user: list[str] = []

    def status(self) -> dict:
        return {
            "name": self.spec["name"],
            "image": self.spec["image"],
            "imageID": "",
            "ready": self.is_ready,
            "started": "running" in self.state,
            "restartCount": max(0, self._starts - 1),
            "state": self.state,
        }

    def set_state(self, state: dict, *, is_ready: bool = False) -> None:
        if (state, is_ready) != (self.state, self.is_ready):
            self._note(f"{state} ready={is_ready}")
            self.state, self.is_ready = state, is_ready
            self._changed()

    def _note(self, text: str) -> None:
        print(timestamp(), self._sandbox.namespace, self._sandbox.name, self._sandbox.ip, self.spec["name"], text)

    async def run(self, deleted: asyncio.Future) -> int:
        """Runs the container once, and returns its exit code. `deleted` gives the grace period. Raises Missing."""
        await self._start()
        started_at = timestamp()
        self.set_state({"running": {"startedAt": started_at}})
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(self._supervise()), group.create_task(self._stop_when(deleted))]
            code = await self._process.wait()
            for task in tasks:
                task.cancel()
        code = code if code >= 0 else 128 - code
        times = {"startedAt": started_at, "finishedAt": timestamp()}
        self.set_state({"terminated": {"exitCode": code, "reason": "Error" if code else "Completed", **times}})
        return code

    async def _start(self) -> None:
        sandbox, folder = self._sandbox, image_folder(self.spec["image"])
        if not folder.exists():
            raise Missing(f"image {self.spec['image']}")
        image = json.loads((folder / "image.json").read_text())
        variables = sandbox.variables(self.spec)
        default_arguments = [] if "command" in self.spec else image["CMD"]
        command = [*self.spec.get("command", image["ENTRYPOINT"]), *self.spec.get("args", default_arguments)]
        user, group = (
            self._security.get("runAsUser", image["USER"][0]),
            self._security.get("runAsGroup", image["USER"][1]),
        )
        self._as_user = [
            *("setpriv", f"--reuid={user}", f"--regid={group}", f"--groups={self._security.get('fsGroup', group)}"),
            *("--no-new-privs", "--bounding-set=-all", "env", "-i", f"HOSTNAME={sandbox.hostname}"),
            *(f"{name}={value}" for name, value in (image["ENV"] | variables).items()),
        ]
        mounts = [(sandbox.folder / name, f"/etc/{name}", "ro") for name in ("hosts", "resolv.conf")]
        volumes = sorted(self.spec.get("volumeMounts", []), key=lambda mount: mount["mountPath"])
        mounts += [self._mount(mount, variables) for mount in volumes]
        # These come last, or a volume at /tmp would hide a Python below /tmp.
        mounts += [(source, target, "ro") for source, target in image["mounts"]]
        with self.log.open("ab") as log:
            self.log_offset = log.tell()
            self._process = await asyncio.create_subprocess_exec(
                *("nsenter", f"--net={sandbox.folder}/net", "unshare", "--mount", "--pid", "--uts", "--kill-child"),
                *(ENTER, sandbox.folder / "root", folder / "files", sandbox.hostname),
                "ro" if self._security.get("readOnlyRootFilesystem") else "rw",
                *(part for mount in mounts for part in mount),
                *("--", *self._as_user, *(expand(word, variables) for word in command)),
                stdin=DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,  # the kernel shares the processor between sessions
            )
        self._starts += 1
        while self._process.returncode is None and not self._has_reached_command():  # noqa: ASYNC110
            await asyncio.sleep(0.05)

    def _has_reached_command(self) -> bool:
        """Before that, process 1 would drop a signal."""
        outer = self._process.pid
        try:
            self._pid = int(Path(f"/proc/{outer}/task/{outer}/children").read_text())
            return Path(f"/proc/{self._pid}/comm").read_text().strip() not in BEFORE_THE_COMMAND
        except OSError, ValueError:  # not forked yet, or ended already
            return False

    def _mount(self, mount: dict, variables: dict[str, str]) -> tuple[Path, str, str]:
        volume = self._sandbox.volumes[mount["name"]]
        source = volume / (mount.get("subPath") or expand(mount.get("subPathExpr", ""), variables))
        if not source.exists():
            source.mkdir(parents=True)
            source.chmod(volume.stat().st_mode)
        is_read_only = mount.get("readOnly") or (volume / "..data").exists()
        return source.resolve(), mount["mountPath"], "ro" if is_read_only else "rw"

    async def execute(self, command: list[str], **streams: int) -> Process:
        enter = ["nsenter", f"--target={self._pid}", "--mount", "--net", "--pid", "--uts", "--root", "--wd"]
        return await asyncio.create_subprocess_exec(*enter, *self._as_user, *command, start_new_session=True, **streams)

    async def _supervise(self) -> None:
        hook = self.spec.get("lifecycle", {}).get("postStart")
        if hook and not await self._succeeds(hook):
            await self._stop(self._sandbox.spec["terminationGracePeriodSeconds"], "postStart failed")
        if probe := self.spec.get("startupProbe"):
            async for is_up in self._verdicts(probe):
                if is_up:
                    break
                await self._stop(self._grace_s(probe), "startupProbe failed")
        await asyncio.gather(self._watch_readiness(), self._watch_liveness())

    async def _watch_readiness(self) -> None:
        if "readinessProbe" not in self.spec:
            self.set_state(self.state, is_ready=True)
            return
        async for is_ready in self._verdicts(self.spec["readinessProbe"]):
            self.set_state(self.state, is_ready=is_ready)

    async def _watch_liveness(self) -> None:
        if probe := self.spec.get("livenessProbe"):
            async for is_alive in self._verdicts(probe):
                if not is_alive and "deletionTimestamp" not in self._sandbox.manifest["metadata"]:
                    await self._stop(self._grace_s(probe), "livenessProbe failed")

    def _grace_s(self, probe: dict) -> int:
        return probe.get("terminationGracePeriodSeconds", self._sandbox.spec["terminationGracePeriodSeconds"])

    async def _verdicts(self, probe: dict):
        """Yields the result of a probe whenever it has reached its threshold."""
        await asyncio.sleep(probe.get("initialDelaySeconds", 0))
        last, streak = None, 0
        while True:
            due = time.monotonic() + probe["periodSeconds"]
            result = await self._succeeds(probe)
            last, streak = result, streak + 1 if result == last else 1
            if streak >= probe["successThreshold" if result else "failureThreshold"]:
                yield result
            await asyncio.sleep(due - time.monotonic())

    async def _succeeds(self, action: dict) -> bool:
        """Runs a probe or a hook."""
        ports = {port.get("name"): port["containerPort"] for port in self.spec.get("ports", [])}
        try:
            async with asyncio.timeout(action.get("timeoutSeconds")):
                match action:
                    case {"httpGet": {"scheme": scheme, "port": port, "path": path}}:
                        url = f"{scheme.lower()}://{self._sandbox.ip}:{ports.get(port, port)}{path}"
                        # The kubelet does not verify certificates either.
                        async with ClientSession(connector=TCPConnector(ssl=False)) as http, http.get(url) as response:
                            return response.ok
                    case {"tcpSocket": {"port": port}}:
                        (await asyncio.open_connection(self._sandbox.ip, ports.get(port, port)))[1].close()
                        return True
                    case {"exec": {"command": command}}:
                        process = await self.execute(command, stdin=DEVNULL, stdout=PIPE, stderr=STDOUT)
                        await process.communicate()
                        return process.returncode == 0
                    case {"sleep": {"seconds": seconds}}:
                        return await asyncio.sleep(seconds, True)
        except ClientError, OSError:
            return False
        raise AssertionError(f"the stand-in does not know {action}")

    async def _stop_when(self, deleted: asyncio.Future) -> None:
        await self._stop(await asyncio.shield(deleted), "deleted")

    async def _stop(self, grace_s: float, reason: str) -> None:
        with suppress(TimeoutError, ProcessLookupError):
            async with asyncio.timeout(max(grace_s, 2)):
                if hook := self.spec.get("lifecycle", {}).get("preStop"):
                    await self._succeeds(hook)
                self._note(f"SIGTERM: {reason}")
                os.kill(self._pid, signal.SIGTERM)
                await self._process.wait()
        self.kill()
        await self._process.wait()

    def kill(self) -> None:
        if "running" in self.state and self._process.returncode is None:
            with suppress(ProcessLookupError):
                os.kill(self._pid, signal.SIGKILL)
