// Connects to all nodes of a cluster with grpc-js. See docs/guide/other-languages.md.
import { fileURLToPath } from "node:url";
import grpc from "@grpc/grpc-js";
import { loadSync } from "@grpc/proto-loader";

const FILES = ["api/distributed_storage_engine.proto", "ringhold/v1/kv.proto"];
const includeDirs = [fileURLToPath(new URL("../../api/proto", import.meta.url))];
const { api, ringhold } = grpc.loadPackageDefinition(loadSync(FILES, { includeDirs, longs: String, defaults: true }));

/** Clients of both services on one channel. Takes a DNS name with a port, or IPv4 addresses separated by commas. */
export function connect(endpoints, serviceConfig, options = {}) {
  const target = endpoints.includes(",") ? `ipv4:${endpoints}` : `dns:///${endpoints}`;
  const credentials = grpc.credentials.createInsecure();
  const channel = new grpc.Channel(target, credentials, {
    "grpc.service_config": serviceConfig,
    "grpc-node.retry_max_attempts_limit": 15,
    "grpc.keepalive_time_ms": 10_000,
    "grpc.keepalive_timeout_ms": 3_000,
    "grpc.enable_http_proxy": 0,
    ...options,
  });
  const store = new api.DistributedStorageEngine(target, credentials, { channelOverride: channel });
  const kv = new ringhold.v1.KV(target, credentials, { channelOverride: channel });
  return { channel, store, kv };
}

/** Calls a unary method with a deadline, and returns a promise of the response. */
export function call(client, method, request, timeoutMs = 10_000) {
  return new Promise((resolve, reject) => {
    const options = { deadline: Date.now() + timeoutMs };
    client[method](request, options, (error, response) => (error ? reject(error) : resolve(response)));
  });
}
