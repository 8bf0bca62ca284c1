// A client for support/stock_clients.py, with the channel of examples/node. The test copies it there.
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { call, connect } from "./channel.js";

const WORKERS_PER_SERVICE = 4;
const [endpoints, serviceConfig, mode, number] = process.argv.slice(2);
// As the guide says, grpc-js gets keepalive only together with a retry policy.
const options = serviceConfig.includes("retryPolicy") ? {} : { "grpc.keepalive_time_ms": -1 };
const { channel, ...clients } = connect(endpoints, serviceConfig, options);
const newId = () => Buffer.from(randomUUID());

const REQUESTS = {
  store: (key) => ({
    Set: { key, value: key, index: "load", indexValue: key },
    Get: { key },
    GetByIndex: { index: "load", value: key },
    Delete: { key },
  }),
  kv: (key) => ({
    Set: { key, value: key, indexes: [{ name: "load", value: key }], requestId: newId() },
    Get: { key },
    GetByIndex: { index: "load", equals: key },
    Delete: { key, requestId: newId() },
  }),
};

/** Reports the call, and returns whether it has succeeded. */
async function run(service, method, request, timeoutMs) {
  const began = Date.now();
  const outcome = await call(clients[service], method, request, timeoutMs).then(() => ({ code: 0 }), (error) => error);
  console.log(`${service}/${method} ${began} ${outcome.code} ${JSON.stringify(outcome.details ?? "")}`);
  return outcome.code === 0;
}

async function work(service) {
  while (!process.stdin.readableEnded) {
    for (const [method, request] of Object.entries(REQUESTS[service](newId()))) {
      if (!(await run(service, method, request, 10_000))) break;
    }
    await sleep(Number(number));
  }
}

const times = (length, start) => Promise.all(Array.from({ length }, start));
const services = Object.keys(REQUESTS);
if (mode === "burst") {
  for (const service of services) {
    await times(Number(number), () => run(service, "Set", REQUESTS[service](newId()).Set, 120_000));
  }
} else {
  process.stdin.resume();
  await Promise.all(services.map((service) => times(WORKERS_PER_SERVICE, () => work(service))));
}
channel.close();
