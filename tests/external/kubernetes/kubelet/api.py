"""The kubelet's connection to the API server: requests that outlast its absence, and watched copies of objects."""

import asyncio
import json
import ssl
from collections.abc import Callable

from aiohttp import ClientError, ClientSession, ClientTimeout, TCPConnector
from external.kubernetes.places import API_IP, CA_FILE, TOKEN_FILE

RETRY_S = 1


class Refused(Exception):
    def __init__(self, status: int, text: str) -> None:
        super().__init__(f"{status} {text}")
        self.status = status


class Api:
    def __init__(self) -> None:
        self._session = ClientSession(
            f"https://{API_IP}",
            connector=TCPConnector(ssl=ssl.create_default_context(cafile=CA_FILE)),
            headers={"Authorization": f"Bearer {TOKEN_FILE.read_text()}"},
            timeout=ClientTimeout(total=10),
            read_bufsize=4 * 1024**2,  # an event is one line
        )
        self.objects: dict[str, dict[tuple[str, str], dict]] = {}
        """What `watch` has seen, by resource, and by namespace and name."""

    async def call(self, method: str, path: str, body: dict | None = None, *, tolerate: tuple[int, ...] = ()) -> dict:
        """Repeats the request until the API server answers. Raises Refused, except for a status in `tolerate`."""
        kind = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        while True:
            try:
                async with self._session.request(method, path, json=body, headers={"Content-Type": kind}) as response:
                    if response.ok or response.status in tolerate:
                        return await response.json()
                    if response.status < 500 and response.status != 429:
                        raise Refused(response.status, await response.text())
            except (ClientError, TimeoutError) as error:
                print(f"{method} {path}: {error!r}")
            await asyncio.sleep(RETRY_S)

    async def watch(self, resource: str, changed: Callable[[dict, bool], None] = lambda *_: None) -> None:
        """Calls `changed(object, is_deleted)` for each object of a core resource, and for each change."""
        known = self.objects.setdefault(resource, {})

        def note(item: dict, is_deleted: bool) -> None:
            key = item["metadata"].get("namespace", ""), item["metadata"]["name"]
            known[key] = item
            if is_deleted:
                del known[key]
            changed(item, is_deleted)

        while True:
            listing = await self.call("GET", f"/api/v1/{resource}")
            present = {item["metadata"]["uid"] for item in listing["items"]}
            for item in [item for item in known.values() if item["metadata"]["uid"] not in present]:
                note(item, True)
            for item in listing["items"]:
                note(item, False)
            path = f"/api/v1/{resource}?watch=1&resourceVersion={listing['metadata']['resourceVersion']}"
            try:
                async with self._session.get(path, timeout=ClientTimeout()) as response:
                    async for line in response.content:
                        event = json.loads(line)
                        if event.get("type") in {"ADDED", "MODIFIED", "DELETED"}:
                            note(event["object"], event["type"] == "DELETED")
            except ClientError as error:
                print(f"watch of {resource}: {error!r}")
            await asyncio.sleep(RETRY_S)
