"""What the containers of a pod share: its network, its volumes, and what they may know about it."""

import asyncio
import base64
import os
import re
import shutil
import stat
import time
from ipaddress import ip_address
from pathlib import Path

from external.kubernetes.kubelet.api import Api, Refused
from external.kubernetes.places import API_IP, DNS_IP, MACHINE_IP, pod_folder, volume_folder


class Missing(Exception):
    """The pod needs something that does not exist yet."""


async def shell(script: str) -> None:
    process = await asyncio.create_subprocess_exec("sh", "-ec", script)
    assert await process.wait() == 0, script


class Sandbox:
    def __init__(self, api: Api, manifest: dict, number: int) -> None:
        self._api = api
        self.manifest = manifest
        """The pod as last seen."""
        self.spec = manifest["spec"]
        self.uid, self.name, self.namespace = (manifest["metadata"][key] for key in ("uid", "name", "namespace"))
        self.hostname = self.spec.get("hostname", self.name)
        self.security = self.spec.get("securityContext", {})
        self.folder = pod_folder(self.uid)
        self.ip = str(ip_address("10.244.1.0") + number)  # never used again, so that old DNS answers lead nowhere
        self._link = f"pod{number}"
        self._token = b""
        self._written: dict[str, dict] = {}
        self.volumes: dict[str, Path] = {}

    async def create(self) -> None:
        (self.folder / "root").mkdir(parents=True)
        net = self.folder / "net"
        await shell(f"""
            touch {net}; unshare --net={net} true
            nsenter --net={net} sh -ec '
                ip link add eth0 type veth peer name {self._link} netns {os.getpid()}
                ip address add {self.ip}/16 dev eth0; ip link set lo up; ip link set eth0 up
                ip route add 10.96.0.0/16 via {MACHINE_IP}'
            ip link set {self._link} master pods up""")
        domain = f"{self.namespace}.svc.cluster.local"
        full_name = f"{self.hostname}.{self.spec['subdomain']}.{domain}" if "subdomain" in self.spec else ""
        (self.folder / "hosts").write_text(f"127.0.0.1 localhost\n{self.ip} {full_name} {self.hostname}\n")
        (self.folder / "resolv.conf").write_text(
            f"nameserver {DNS_IP}\nsearch {domain} svc.cluster.local cluster.local\noptions ndots:5\n"
        )

    async def unplug(self) -> None:
        """From now on, packets to and from the pod get lost."""
        await shell(f"ip link set {self._link} down")

    async def disconnect(self) -> None:
        await shell(f"ip link delete {self._link}; umount {self.folder}/net")

    def remove(self) -> None:
        shutil.rmtree(self.folder)

    def field(self, path: str) -> str:
        """A value of the downward API."""
        if match := re.fullmatch(r"metadata\.(labels|annotations)\['(.*)'\]", path):
            return self.manifest["metadata"].get(match[1], {}).get(match[2], "")
        if path.startswith("status."):
            return {"status.podIP": self.ip, "status.hostIP": MACHINE_IP}[path]
        part, key = path.split(".")
        value = self.manifest[part].get(key, {})
        return value if isinstance(value, str) else "\n".join(f'{name}="{value[name]}"' for name in sorted(value))

    def entries(self, kind: str, source: dict) -> dict[str, bytes]:
        """The content of a `secret` or a `configMap`. Raises Missing."""
        name = source.get("name") or source["secretName"]
        found = self._api.objects[f"{kind.lower()}s"].get((self.namespace, name))
        if found is None and not source.get("optional"):
            raise Missing(f"{kind} {name}")
        decode = base64.b64decode if kind == "secret" else str.encode
        return {key: decode(text) for key, text in (found or {}).get("data", {}).items()}

    def variables(self, container: dict) -> dict[str, str]:
        """Raises Missing."""
        found = {"KUBERNETES_SERVICE_HOST": API_IP, "KUBERNETES_SERVICE_PORT": "443"}
        for source in container.get("envFrom", []):
            kind = "secret" if "secretRef" in source else "configMap"
            entries = self.entries(kind, source[f"{kind}Ref"])
            found |= {source.get("prefix", "") + key: value.decode() for key, value in entries.items()}
        for variable in container.get("env", []):
            match variable.get("valueFrom"):
                case None:
                    found[variable["name"]] = expand(variable.get("value", ""), found)
                case {"fieldRef": reference}:
                    found[variable["name"]] = self.field(reference["fieldPath"])
                case {"secretKeyRef": reference} | {"configMapKeyRef": reference} as source:
                    entries = self.entries(next(iter(source)).removesuffix("KeyRef"), reference)
                    if reference["key"] in entries:
                        found[variable["name"]] = entries[reference["key"]].decode()
                    elif not reference.get("optional"):
                        raise Missing(f"key {reference['key']} of {reference['name']}")
                case source:
                    raise AssertionError(f"the stand-in does not know {source}")
        return found

    async def update_volumes(self) -> None:
        """Raises Missing."""
        for volume in self.spec.get("volumes", []):
            name, (kind,) = volume["name"], volume.keys() - {"name"}
            folder, source = self.folder / "volumes" / name, volume[kind]
            if kind == "persistentVolumeClaim":
                folder = self.volumes.get(name) or await self._attach(source["claimName"])
            elif not folder.exists():
                folder.mkdir(parents=True)
                os.chown(folder, 0, self.security.get("fsGroup", 0))
                folder.chmod(0o2777 if "fsGroup" in self.security else 0o777)
            if kind not in {"persistentVolumeClaim", "emptyDir"}:
                files = {}
                for projection in source.get("sources", []) if kind == "projected" else [{kind: source}]:
                    files |= await self._project(projection, source["defaultMode"])
                if files != self._written.get(name):
                    self._write(folder, files)
                    self._written[name] = files
            self.volumes[name] = folder

    async def _attach(self, claim_name: str) -> Path:
        claim = self._api.objects["persistentvolumeclaims"].get((self.namespace, claim_name), {"spec": {}})
        if "volumeName" not in claim["spec"]:
            raise Missing(f"volume of {claim_name}")
        folder, group = volume_folder(claim["spec"]["volumeName"]), self.security.get("fsGroup")
        root = folder.stat()
        root_matches = root.st_gid == group and stat.S_IMODE(root.st_mode) & 0o2770 == 0o2770
        if group is not None and not (root_matches and self.security.get("fsGroupChangePolicy") == "OnRootMismatch"):
            await shell(f"cd {folder}; chgrp -R {group} .; chmod -R ug+rwX .; find . -type d -exec chmod g+s {{}} +")
        return folder

    async def _project(self, projection: dict, mode: int) -> dict[str, tuple[bytes, int]]:
        """The content and the mode of each file."""
        ((kind, source),) = projection.items()
        if kind == "serviceAccountToken":
            return {source["path"]: (self._token or await self._request_token(source), mode)}
        if kind == "downwardAPI":
            return {
                item["path"]: (self.field(item["fieldRef"]["fieldPath"]).encode(), item.get("mode", mode))
                for item in source["items"]
            }
        assert kind in {"secret", "configMap"}, f"the stand-in does not know volumes of the kind {kind}"
        entries = self.entries(kind, source)
        items = source.get("items") or [{"key": key, "path": key} for key in entries]
        if not source.get("optional") and (absent := {item["key"] for item in items} - entries.keys()):
            raise Missing(f"keys {absent}")
        return {
            item["path"]: (entries[item["key"]], item.get("mode", mode)) for item in items if item["key"] in entries
        }

    async def _request_token(self, source: dict) -> bytes:
        path = f"/api/v1/namespaces/{self.namespace}/serviceaccounts/{self.spec['serviceAccountName']}/token"
        pod = {"kind": "Pod", "name": self.name, "uid": self.uid}
        spec = {"expirationSeconds": source["expirationSeconds"], "boundObjectRef": pod}
        try:
            self._token = (await self._api.call("POST", path, {"spec": spec}))["status"]["token"].encode()
        except Refused as error:
            raise Missing(f"token: {error}") from error
        return self._token

    def _write(self, folder: Path, files: dict[str, tuple[bytes, int]]) -> None:
        """Replaces all files at once through the link `..data`, as the kubelet does."""
        version = folder / f"..{time.time_ns()}"
        version.mkdir()
        for name, (content, mode) in files.items():
            (version / name).parent.mkdir(parents=True, exist_ok=True)
            (version / name).write_bytes(content)
            (version / name).chmod(mode | 0o440 if "fsGroup" in self.security else mode)
        (folder / "..new").symlink_to(version.name)
        (folder / "..new").rename(folder / "..data")
        for entry in version.iterdir():
            if not (folder / entry.name).is_symlink():
                (folder / entry.name).symlink_to(f"..data/{entry.name}")


def expand(text: str, variables: dict[str, str]) -> str:
    """Replaces `$(NAME)` if the variable is known, and `$$` by `$`."""
    return re.sub(r"\$\$|\$\((\w+)\)", lambda match: variables.get(match[1], match[0]) if match[1] else "$", text)
