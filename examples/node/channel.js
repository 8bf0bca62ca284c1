// Connects to all nodes of a cluster with grpc-js. See docs/guide/other-languages.md.
import { randomUUID } from "node:crypto";
import { promisify } from "node:util";
import grpc from "@grpc/grpc-js";
import { loadSync } from "@grpc/proto-loader";
import serviceConfig from "../service-config-with-ids.json" with { type: "json" };

const FILES = ["api/distributed_storage_engine.proto", "ringhold/v1/kv.proto", "ringhold/v1/queries.proto"];
const includeDirs = [`${import.meta.dirname}/../../api/proto`];
const { api, ringhold } = grpc.loadPackageDefinition(loadSync(FILES, { includeDirs, longs: String, defaults: true }));
export const SERVICES = { store: api.DistributedStorageEngine, kv: ringhold.v1.KV, queries: ringhold.v1.Queries };

/**
 * Returns a client for each of the SERVICES. They share a channel that retries writes as well as reads, and give each
 * call a request ID. Takes a DNS name with a port, or IPv4 addresses separated by commas. Disposing of the result,
 * for example with `using`, closes the channel.
 */
export function connect(endpoints) {
  const target = endpoints.includes(",") ? `ipv4:${endpoints}` : `dns:///${endpoints}`;
  const credentials = grpc.credentials.createInsecure();
  const channel = new grpc.Channel(target, credentials, {
    "grpc.service_config": JSON.stringify(serviceConfig),
    "grpc.service_config_disable_resolution": 1, // otherwise, a config from DNS would replace this one
    "grpc-node.retry_max_attempts_limit": 15,
    // gRPC retries only what fits in both buffers. The largest request has 4 MiB, plus its framing.
    "grpc.per_rpc_retry_buffer_size": 5 << 20,
    "grpc.retry_buffer_size": Number.MAX_SAFE_INTEGER,
    "grpc.use_local_subchannel_pool": 1, // otherwise, a burst on another channel would fill its connections
    // Use keepalive only with retries: a ping fails the calls on a connection that a node is closing.
    "grpc.keepalive_time_ms": 10_000,
    "grpc.keepalive_timeout_ms": 3_000,
    "grpc.enable_http_proxy": 0,
  });
  // The interceptors of a call would replace those of its client, but a transformer always runs.
  const options = { channelOverride: channel, callInvocationTransformer: addRequestId };
  const clients = Object.entries(SERVICES).map(([name, Service]) => [name, new Service(target, credentials, options)]);
  return { ...Object.fromEntries(clients), [Symbol.dispose]: () => channel.close() };
}

function addRequestId(properties) {
  const metadata = properties.metadata.clone();
  if (metadata.get("ringhold-request-id").length === 0) metadata.set("ringhold-request-id", randomUUID());
  return { ...properties, metadata };
}

// Node.js closes an HTTP/2 connection on which more than 5,000 frames wait, and fails all of its calls.
const RUNNING_CALLS_MAX = 2_500;
const queuesByChannel = new WeakMap();

/** Lets the calls beyond RUNNING_CALLS_MAX wait, in their order. */
class CallQueue {
  #running = 0;
  #waiting = new Set();

  /** Waits for a turn, or fails like gRPC at the deadline. */
  async enter(deadline) {
    if (this.#running < RUNNING_CALLS_MAX) {
      this.#running++;
      return;
    }
    const { promise, resolve, reject } = Promise.withResolvers();
    const timer = setTimeout(() => {
      const status = { code: grpc.status.DEADLINE_EXCEEDED, details: "the deadline passed behind other calls" };
      this.#waiting.delete(resolve);
      reject(Object.assign(new Error(status.details), status));
    }, Math.max(0, deadline - Date.now()));
    this.#waiting.add(resolve);
    await promise;
    clearTimeout(timer);
  }

  /** Hands the turn to the next call. */
  leave() {
    const [startNext] = this.#waiting;
    if (this.#waiting.delete(startNext)) startNext();
    else this.#running--;
  }
}

/** Calls a unary method with a deadline, and returns a promise of the response. */
export async function call(client, method, request, timeoutMs = 10_000) {
  const deadline = Date.now() + timeoutMs;
  const queue = queuesByChannel.getOrInsertComputed(client.getChannel(), () => new CallQueue());
  await queue.enter(deadline);
  try {
    return await promisify(client[method]).call(client, request, { deadline });
  } finally {
    queue.leave();
  }
}
