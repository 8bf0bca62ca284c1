"""Six machines in three zones, and volumes that are bound to a zone like the disks of a cloud."""

import shutil

from kubernetes.kubelet.api import Api
from kubernetes.places import KUBELET_PORT, MACHINE_IP, ZONE_LABEL, volume_folder

ZONE_BY_MACHINE = {f"machine-{number}": f"zone-{'abc'[number % 3]}" for number in range(6)}


async def register(api: Api) -> None:
    storage_class = {
        "metadata": {"name": "folders", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        "provisioner": "ringhold.test/folders",
        "volumeBindingMode": "WaitForFirstConsumer",
    }
    await api.call("POST", "/apis/storage.k8s.io/v1/storageclasses", storage_class)
    size = {"cpu": "16", "memory": "64Gi", "ephemeral-storage": "100Gi", "pods": "110"}
    status = {
        "capacity": size,
        "allocatable": size,
        "conditions": [{"type": "Ready", "status": "True"}],
        "addresses": [{"type": "InternalIP", "address": MACHINE_IP}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": KUBELET_PORT}},
    }
    for name, zone in ZONE_BY_MACHINE.items():
        labels = {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux", ZONE_LABEL: zone}
        await api.call("POST", "/api/v1/nodes", {"metadata": {"name": name, "labels": labels}, "status": status})


async def provision(api: Api, claim: dict, is_deleted: bool) -> None:
    """Creates the volume of a claim when the scheduler has chosen a machine, and deletes it with the claim."""
    metadata = claim["metadata"]
    name = f"pvc-{metadata['uid']}"
    folder = volume_folder(name)
    machine = metadata.get("annotations", {}).get("volume.kubernetes.io/selected-node")
    if is_deleted and folder.exists():
        shutil.rmtree(folder)
        await api.call("DELETE", f"/api/v1/persistentvolumes/{name}", tolerate=(404,))
    elif machine and not is_deleted and not folder.exists():
        (folder / "lost+found").mkdir(0o700, parents=True)
        in_zone = {"key": ZONE_LABEL, "operator": "In", "values": [ZONE_BY_MACHINE[machine]]}
        spec = {
            "capacity": claim["spec"]["resources"]["requests"],
            "accessModes": claim["spec"]["accessModes"],
            "storageClassName": claim["spec"]["storageClassName"],
            "claimRef": {key: metadata[key] for key in ("name", "namespace", "uid")},
            "hostPath": {"path": str(folder)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [in_zone]}]}},
        }
        await api.call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": name}, "spec": spec}, tolerate=(409,))
