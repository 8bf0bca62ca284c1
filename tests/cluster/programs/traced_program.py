"""Sets a key with both clients and both transports, each below a span of its own. Prints the ids of the traces."""

import asyncio
import json
import sys
import time

from opentelemetry import trace
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor

from ringhold import AsyncClient, Client, ClientConfig

collector, endpoint, key = sys.argv[1:]
provider = TracerProvider(resource=Resource({"service.name": "shop"}))
provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter(f"{collector}/v1/traces")))
trace.set_tracer_provider(provider)
traces: list[str] = []


def order():
    span = trace.get_tracer("shop").start_span("order")
    traces.append(f"{span.get_span_context().trace_id:032x}")
    return trace.use_span(span, end_on_exit=True)


def wait_for_probes(client: Client | AsyncClient) -> None:
    """Until then, a call may go through any node, also one whose release records no spans."""
    while client._sender.core.routing.awaits_first_probes():
        time.sleep(0.01)


async def set_concurrently(config: ClientConfig) -> None:
    async def set_one() -> None:
        with order():
            await client.set(key, "private value")

    async with AsyncClient(endpoint, config=config) as client:
        await client.admin.topology()
        await asyncio.to_thread(wait_for_probes, client)
        give_up_at = time.monotonic() + 60
        while config.direct and not any(each._direct._links for each in client._sender.connections._by_loop.values()):
            assert time.monotonic() < give_up_at, f"no direct connection: {await client.admin.explain(key)}"
            await client.get(key)
        await asyncio.gather(*(set_one() for _ in range(3)))


for direct in (False, True):
    with Client(endpoint, config=ClientConfig(direct=direct)) as blocking:
        blocking.admin.topology()
        wait_for_probes(blocking)
        for _ in range(20):  # a direct connection is opened in the background
            with order():
                blocking.set(key, "private value")
        with order():
            blocking.get_many([key, *"abcdefgh"])
    asyncio.run(set_concurrently(ClientConfig(direct=direct)))
print(json.dumps(traces))
