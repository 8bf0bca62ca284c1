"""A stand-in for the kubelets of all machines and for a volume provisioner. It runs pods as processes.

tests/README.md, "Kubernetes", says what it leaves out. It ends at any error, and so fails the tests.
"""

import asyncio
from itertools import count

from external.kubernetes.kubelet import machines, streams
from external.kubernetes.kubelet.api import Api
from external.kubernetes.kubelet.pod import Pod


async def main() -> None:
    api, pods, numbers = Api(), {}, count(1)

    def pod_changed(manifest: dict, is_deleted: bool) -> None:
        uid = manifest["metadata"]["uid"]
        if "nodeName" in manifest["spec"]:
            if uid not in pods:
                pods[uid] = Pod(api, manifest, next(numbers))
                group.create_task(pods[uid].run())
            pods[uid].update(manifest, is_deleted)

    def claim_changed(claim: dict, is_deleted: bool) -> None:
        group.create_task(machines.provision(api, claim, is_deleted))

    def machine_changed(machine: dict, _: bool) -> None:
        if not machines.is_on(machine):
            for pod in pods.values():
                if pod.sandbox.spec["nodeName"] == machine["metadata"]["name"]:
                    group.create_task(pod.lose_power())

    await streams.serve(pods)
    async with asyncio.TaskGroup() as group:
        group.create_task(api.watch("secrets"))
        group.create_task(api.watch("configmaps"))
        group.create_task(api.watch("persistentvolumeclaims", claim_changed))
        group.create_task(api.watch("pods", pod_changed))
        group.create_task(api.watch("nodes", machine_changed))
        await machines.register(api)


if __name__ == "__main__":
    asyncio.run(main())
