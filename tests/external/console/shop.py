"""Three nodes with the records, indexes, users and load of a small shop. All but the Unicode characters is made up."""

import json
import random
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlencode

from external.console.characters import add_characters
from support.nodes import NodeProcess, node_processes, running_nodes, wait_until

from ringhold import Client, Grant, Right, RingholdError, Role
from ringhold.api.client import Set

CUSTOMERS, ORDERS = 120, 600
NAMES = ("Ada Okafor", "Bruno Keller", "Chen Wei", "Dana Levi", "Émile Roux", "Farah Aziz", "Greta Lind")
CITIES = ("Lagos", "Zürich", "Taipei", "Haifa", "Lyon")
ACCENTS = '{"combining": 230, "name": {"$prefix": "COMBINING"}}'
PAGES = {
    "overview": "",
    "ring": "ring",
    "plan": "plan?action=cordon&node=node-3",
    "activity": "activity",
    "records": "records?prefix=order%3A",
    "characters": "records?prefix=unicode%2FLu%2F",
    "all-records": "records",
    "record": "record?key=order%3A00042",
    "binary": "record?key=logo",
    "edit": "record/edit?key=order%3A00042",
    "query": "query?index=by_city&equals=Lyon&explain=on",
    "compound": "query?index=by_class&field1=230&from=768",
    "filter-empty": "filter",
    "filter-scan": "filter?" + urlencode({"prefix": "unicode/", "filter": '{"name": "SNOWMAN"}', "allow_scan": "on"}),
    "filter": "filter?" + urlencode({"prefix": "unicode/", "filter": ACCENTS, "order": "code", "count": "on"}),
    "indexes": "indexes",
    "watch": "watch",
    "access": "access",
}


@dataclass
class Shop:
    """`client` is that of root. `tokens` has one for each user."""

    nodes: Sequence[NodeProcess]
    client: Client
    tokens: dict[str, str]

    def url(self, path: str, node: int = 0) -> str:
        return f"http://{self.nodes[node].http}/console/{path}"

    def wait_until_healthy(self) -> None:
        wait_until(lambda: self.client.admin.status().health == "HEALTHY", "the cluster is healthy")

    @contextmanager
    def load(self) -> Iterator[None]:
        """Mostly reads, of which a few keys get many."""
        stop, rng = threading.Event(), random.Random(1)

        def run() -> None:
            with Client([node.grpc for node in self.nodes], token=self.tokens["webshop"]) as client:
                while not stop.wait(0.01):
                    with suppress(RingholdError):
                        client.get(f"customer:{min(CUSTOMERS, int(rng.paretovariate(0.7))):04}")
                        if rng.random() < 0.2:
                            client.set(f"order:{rng.randrange(100, 2 * ORDERS):05}", order(rng))

        (thread := threading.Thread(target=run)).start()
        try:
            yield
        finally:
            stop.set()
            thread.join()


def order(rng: random.Random) -> str:
    items = [{"sku": f"TEA-{rng.randrange(100, 999)}", "count": rng.randint(1, 4)} for _ in range(rng.randint(1, 3))]
    state, total = rng.choice(("paid", "shipped", "open")), rng.randrange(500, 20_000) / 100
    return json.dumps({"customer": rng.randint(1, CUSTOMERS), "state": state, "total": total, "items": items})


def fill(client: Client) -> None:
    rng = random.Random(0)
    client.create_index("by_city", prefix="customer:", fields=["city"])
    client.create_index("by_state", prefix="order:", fields=["state", "total"])
    people = ({"name": rng.choice(NAMES), "city": rng.choice(CITIES)} for _ in range(CUSTOMERS))
    sets = [Set(f"customer:{at:04}", json.dumps(each, ensure_ascii=False)) for at, each in enumerate(people, 1)]
    sets += [Set(f"order:{at:05}", order(rng)) for at in range(1, ORDERS + 1)]
    assert not [result for result in client.batch(sets) if isinstance(result, Exception)]
    client.set("logo", b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR" + rng.randbytes(3_000), ttl=86_400)


@contextmanager
def running_shop(folder: Path, characters: int = 2_000) -> Iterator[Shop]:
    with running_nodes(node_processes(folder, 3, ["--cluster", "shop", "--slow-request-ms", "10"])) as nodes:
        endpoints = [node.grpc for node in nodes]
        with Client(endpoints, timeout=60) as client:
            fill(client)
            add_characters(client, characters)
            client.admin.set_quota("order:", 256 * 1024)
            tokens = {"root": client.admin.create_user("root", roles=["admin"])}
        with Client(endpoints, token=tokens["root"], timeout=60) as client:
            selling = (Grant(Right.READ), Grant(Right.WRITE, b"order:"), Grant(Right.QUERY))
            helping = (Grant(Right.READ, b"customer:"), Grant(Right.QUERY, b"by_city"))
            client.admin.change_access(Role("sales", selling, requests_per_s_max=5_000), Role("support", helping))
            tokens["webshop"] = client.admin.create_user("webshop", roles=["sales"])
            tokens["dana"] = client.admin.create_user("dana", roles=["support"])
            shop = Shop(nodes, client, tokens)
            shop.wait_until_healthy()
            yield shop
