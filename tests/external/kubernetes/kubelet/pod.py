"""The life of a pod: init containers, restarts, its status, and its deletion."""

import asyncio
from contextlib import suppress

from external.kubernetes.kubelet.api import Api
from external.kubernetes.kubelet.container import Container, timestamp
from external.kubernetes.kubelet.sandbox import Missing, Sandbox
from external.kubernetes.places import MACHINE_IP

VOLUMES_UPDATE_S = 5
BACK_OFF_S = (0, 10, 20, 40, 80, 160, 300)
GONE = (404, 409, 422)
"""Answers to a request about a pod that was deleted or replaced."""


class Pod:
    def __init__(self, api: Api, manifest: dict, number: int) -> None:
        self._api = api
        self.sandbox = sandbox = Sandbox(api, manifest, number)
        self._path = f"/api/v1/namespaces/{sandbox.namespace}/pods/{sandbox.name}"
        self._changed = asyncio.Event()
        self._deleted = asyncio.get_running_loop().create_future()
        self._is_gone = asyncio.Event()
        self._init = [Container(sandbox, spec, self._changed.set) for spec in sandbox.spec.get("initContainers", [])]
        self._main = [Container(sandbox, spec, self._changed.set) for spec in sandbox.spec["containers"]]
        assert not any("restartPolicy" in each.spec for each in self._init), "the stand-in has no sidecars"
        self.containers = {each.spec["name"]: each for each in (*self._init, *self._main)}
        self._phase = "Pending"
        self._has_power = True
        self._conditions: dict[str, dict] = {}
        self._started_at = timestamp()

    def update(self, manifest: dict, is_deleted: bool) -> None:
        self.sandbox.manifest = manifest
        grace_s = manifest["metadata"].get("deletionGracePeriodSeconds")
        if (is_deleted or grace_s is not None) and not self._deleted.done():
            self._deleted.set_result(grace_s or 0)
        if is_deleted:
            self._is_gone.set()
            for container in self.containers.values():
                container.kill()

    async def lose_power(self) -> None:
        """The containers end without a word to their peers, and only a controller can remove the pod's object."""
        if self._has_power and self._phase == "Running" and not self._deleted.done():
            self._has_power = False
            await self.sandbox.unplug()
            self._deleted.set_result(0)
            for container in self.containers.values():
                container.kill()

    async def run(self) -> None:
        await self.sandbox.create()
        async with asyncio.TaskGroup() as group:
            upkeep = [group.create_task(self._report_changes()), group.create_task(self._update_volumes())]
            has_succeeded = await self._run_containers()
            for task in upkeep:
                task.cancel()
        await self.sandbox.disconnect()
        if self._has_power:
            self._phase = "Succeeded" if has_succeeded else "Failed"
            await self._report()
            await self._deleted
            options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.sandbox.uid}}
            await self._api.call("DELETE", self._path, options, tolerate=GONE)
        else:
            await self._report()  # that it is not ready, as the node controller would
        await self._is_gone.wait()
        self.sandbox.remove()

    async def _run_containers(self) -> bool:
        policy = self.sandbox.spec["restartPolicy"]
        for container in self._init:
            if not await self._keep_running(container, "OnFailure" if policy == "Always" else policy):
                return False
            container.set_state(container.state, is_ready=True)
        return all(await asyncio.gather(*(self._keep_running(container, policy) for container in self._main)))

    async def _keep_running(self, container: Container, policy: str) -> bool:
        """Returns whether the last run has succeeded."""
        code, restarts = None, 0
        while not self._deleted.done():
            try:
                if "terminated" not in container.state:
                    await self.sandbox.update_volumes()
                code = await container.run(self._deleted)
            except Missing as error:
                container.set_state({"waiting": {"reason": "ContainerCreating", "message": f"needs {error}"}})
                await asyncio.wait([self._deleted], timeout=1)
                continue
            if policy == "Never" or (policy == "OnFailure" and code == 0):
                break
            await asyncio.wait([self._deleted], timeout=BACK_OFF_S[min(restarts, len(BACK_OFF_S) - 1)])
            restarts += 1
        return code == 0

    async def _update_volumes(self) -> None:
        while True:
            await asyncio.sleep(VOLUMES_UPDATE_S)
            with suppress(Missing):  # the files stay as they are
                await self.sandbox.update_volumes()

    async def _report_changes(self) -> None:
        while True:
            self._changed.clear()
            if any("running" in container.state for container in self._main):
                self._phase = "Running"
            await self._report()
            await self._changed.wait()

    async def _report(self) -> None:
        assert "readinessGates" not in self.sandbox.spec, "the stand-in has no readiness gates"
        is_ready = all(container.is_ready for container in self._main)
        is_initialized = all(container.is_ready for container in self._init)
        for kind, holds in {"Initialized": is_initialized, "ContainersReady": is_ready, "Ready": is_ready}.items():
            if self._conditions.get(kind, {}).get("status") != str(holds):
                self._conditions[kind] = {"type": kind, "status": str(holds), "lastTransitionTime": timestamp()}
        status = {
            "phase": self._phase,
            "startTime": self._started_at,
            "hostIP": MACHINE_IP,
            "podIP": self.sandbox.ip,
            "podIPs": [{"ip": self.sandbox.ip}],
            "conditions": list(self._conditions.values()),
            "initContainerStatuses": [container.status() for container in self._init],
            "containerStatuses": [container.status() for container in self._main],
        }
        patch = {"metadata": {"uid": self.sandbox.uid}, "status": status}
        answer = await self._api.call("PATCH", f"{self._path}/status", patch, tolerate=GONE)
        if answer["kind"] == "Status":
            print(f"status of {self._path}: {answer['message']}")
