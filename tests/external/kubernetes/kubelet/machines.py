"""Six machines in three zones, and volumes that have a size and a zone like the disks of a cloud."""

from external.kubernetes.kubelet.api import Api
from external.kubernetes.kubelet.sandbox import shell
from external.kubernetes.places import KUBELET_PORT, MACHINE_IP, ZONE_LABEL, volume_folder

ZONE_BY_MACHINE = {f"machine-{number}": f"zone-{'abc'[number % 3]}" for number in range(6)}


async def register(api: Api) -> None:
    storage_class = {
        "metadata": {"name": "folders", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        "provisioner": "ringhold.test/folders",
        "volumeBindingMode": "WaitForFirstConsumer",
        "allowVolumeExpansion": True,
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


def is_on(machine: dict) -> bool:
    return any((each["type"], each["status"]) == ("Ready", "True") for each in machine["status"]["conditions"])


async def provision(api: Api, claim: dict, is_deleted: bool) -> None:
    """Creates the volume of a claim when the scheduler has chosen a machine. It grows and ends with the claim."""
    metadata = claim["metadata"]
    name = f"pvc-{metadata['uid']}"
    folder = volume_folder(name)
    machine = metadata.get("annotations", {}).get("volume.kubernetes.io/selected-node")
    requested = claim["spec"]["resources"]["requests"]
    size = requested["storage"].removesuffix("i")  # the units of tmpfs are binary
    if is_deleted and folder.exists():
        await shell(f"umount --lazy {folder}; rmdir {folder}")
        await api.call("DELETE", f"/api/v1/persistentvolumes/{name}", tolerate=(404,))
    elif machine and not is_deleted and not folder.exists():
        folder.mkdir(parents=True)
        await shell(f"mount -t tmpfs -o mode=755,size={size} volume {folder}")
        (folder / "lost+found").mkdir(0o700)
        in_zone = {"key": ZONE_LABEL, "operator": "In", "values": [ZONE_BY_MACHINE[machine]]}
        spec = {
            "capacity": requested,
            "accessModes": claim["spec"]["accessModes"],
            "storageClassName": claim["spec"]["storageClassName"],
            "claimRef": {key: metadata[key] for key in ("name", "namespace", "uid")},
            "hostPath": {"path": str(folder)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [in_zone]}]}},
        }
        await api.call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": name}, "spec": spec}, tolerate=(409,))
    elif not is_deleted and claim["status"].get("capacity", requested) != requested:
        await shell(f"mount -o remount,size={size} {folder}")
        await api.call("PATCH", f"/api/v1/persistentvolumes/{name}", {"spec": {"capacity": requested}})
        path = f"/api/v1/namespaces/{metadata['namespace']}/persistentvolumeclaims/{metadata['name']}/status"
        await api.call("PATCH", path, {"status": {"capacity": requested}})
