// A client for support/stock_clients.py, with the channel of examples/node. The test copies it there.
import { randomBytes, randomUUID } from "node:crypto";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import grpc from "@grpc/grpc-js";
import { SERVICES, call, connect } from "./channel.js";

const WORKERS_PER_SERVICE = 4;
const [endpoints, serviceConfig, mode, number, valueBytes] = process.argv.slice(2);
using clients = serviceConfig ? connectWithConfigAlone() : connect(endpoints);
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

function connectWithConfigAlone() {
  const [target, credentials] = [`ipv4:${endpoints}`, grpc.credentials.createInsecure()];
  const channel = new grpc.Channel(target, credentials, { "grpc.service_config": serviceConfig, "grpc.enable_http_proxy": 0 });
  const client = (Service) => new Service(target, credentials, { channelOverride: channel });
  return { store: client(SERVICES.store), kv: client(SERVICES.kv), [Symbol.dispose]: () => channel.close() };
}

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

/** Calls share their metadata and have an interceptor of their own. Neither may affect their request IDs. */
const SHARED_METADATA = new grpc.Metadata();
const interceptors = [(options, nextCall) => new grpc.InterceptingCall(nextCall(options))];

function obey(line) {
  const [tag, method, request, requestId] = line.split(" ");
  const { requestDeserialize, responseSerialize } = SERVICES.store.service[method];
  const metadata = requestId ? new grpc.Metadata() : SHARED_METADATA;
  if (requestId) metadata.set("ringhold-request-id", requestId);
  const options = { deadline: Date.now() + 10_000, interceptors };
  clients.store[method](requestDeserialize(Buffer.from(request, "hex")), metadata, options, (error, response) => {
    if (error) console.log(`${tag} ${error.code} ${JSON.stringify(error.details)}`);
    else console.log(`${tag} 0 ${responseSerialize(response).toString("hex")}`);
  });
}

const times = (length, start) => Promise.all(Array.from({ length }, start));
const services = Object.keys(REQUESTS);
if (mode === "burst") {
  for (const service of services) {
    await times(Number(number), () => run(service, "Set", REQUESTS[service](newId()).Set, 120_000));
  }
} else if (mode === "large-burst") {
  const value = randomBytes(Number(valueBytes));
  await times(Number(number), () => run("store", "Set", { key: newId(), value }, 60_000));
} else if (mode === "remote") {
  for await (const line of createInterface({ input: process.stdin })) obey(line);
} else {
  process.stdin.resume();
  await Promise.all(services.map((service) => times(WORKERS_PER_SERVICE, () => work(service))));
}
