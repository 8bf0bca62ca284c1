// Counts a visit exactly once, and lists the users of a city. See docs/guide/other-languages.md.
import { randomBytes } from "node:crypto";
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { ErrorInfoSchema } from "./gen/error_details_pb.js";
import { KV } from "./gen/ringhold/v1/kv_pb.js";

const CALL_TIMEOUT_MS = 10_000;
const ATTEMPT_TIMEOUT_MS = 3_000;
const PAUSE_MS_MAX = 500;
const TRANSIENT_CODES = [
  Code.Unavailable, Code.ResourceExhausted, Code.DeadlineExceeded, Code.Unknown, Code.Internal, Code.Canceled,
  Code.Aborted, // Connect's code for a connection that is reset
];
// The refusals of an Increment that come from the log of the partition, and so hold for all of its attempts.
const LOGGED_REASONS = [
  "CONDITION_NOT_MET", "NOT_A_NUMBER", "NUMBER_OUT_OF_RANGE", "RECORD_NOT_INDEXABLE",
  "REQUEST_ID_REUSED", "REQUEST_ABORTED",
];

/** The reason and the details of an error. Undefined if the error comes from gRPC or a proxy. */
function errorInfo(error) {
  return ConnectError.from(error).findDetails(ErrorInfoSchema).find((info) => info.domain === "ringhold");
}

/** Whether a failed attempt may have been applied. Only a node can say that it was not. */
function leavesDoubt(error) {
  return [undefined, "IN_DOUBT", "UNKNOWN"].includes(errorInfo(error)?.reason);
}

/** A write that may or may not have been applied. Repeat this request, or call Resolve. */
class InDoubt extends Error {
  constructor(request, cause) {
    const id = request.requestId.toString("hex");
    super(`unknown outcome of request ${id} with anchor ${request.anchor}: ${cause.message}`, { cause });
    this.request = request;
  }
}

/** Sends each call to one node, and to the next if that fails. */
class Cluster {
  #nodes;
  #headers;
  #current = 0;

  constructor(endpoints, caFile, token) {
    const scheme = caFile ? "https" : "http";
    const nodeOptions = caFile ? { ca: readFileSync(caFile) } : {};
    this.#nodes = endpoints.map((endpoint) =>
      createClient(KV, createGrpcTransport({ baseUrl: `${scheme}://${endpoint}`, nodeOptions })),
    );
    this.#headers = token ? { authorization: `Bearer ${token}` } : {};
  }

  /** Makes attempts until one succeeds or is refused, or the time is over. Throws the error of the last. */
  async #retry(method, request, onError = () => {}) {
    const deadline = performance.now() + CALL_TIMEOUT_MS;
    for (let pauseMs = 20; ; pauseMs = Math.min(2 * pauseMs, PAUSE_MS_MAX)) {
      const timeoutMs = Math.max(1, Math.min(ATTEMPT_TIMEOUT_MS, Math.floor(deadline - performance.now())));
      try {
        return await this.#nodes[this.#current][method](request, { headers: this.#headers, timeoutMs });
      } catch (error) {
        onError(error);
        if (!TRANSIENT_CODES.includes(error.code)) throw error;
        this.#current = (this.#current + 1) % this.#nodes.length;
        const askedMs = Number(errorInfo(error)?.metadata.retry_after_ms ?? 0);
        const waitMs = Math.max((pauseMs * (1 + Math.random())) / 2, askedMs);
        if (performance.now() + waitMs >= deadline) throw error;
        await sleep(waitMs);
      }
    }
  }

  /** The log time of the key's partition, which a Get reports whether or not there is a record. */
  async #anchor(key) {
    try {
      return (await this.#retry("get", { key })).header.logTimeMs;
    } catch (error) {
      const info = errorInfo(error);
      if (info?.reason !== "KEY_NOT_FOUND") throw error;
      return BigInt(info.metadata.log_time_ms);
    }
  }

  /** Adds 1 at most once. After any error but an InDoubt, nothing was added. */
  async increment(key) {
    const request = { key, delta: 1n, requestId: randomBytes(16), anchor: await this.#anchor(key) };
    let mayBeApplied = false;
    try {
      // Every attempt has the same id and anchor.
      return (await this.#retry("increment", request, (error) => (mayBeApplied ||= leavesDoubt(error)))).number;
    } catch (error) {
      if (mayBeApplied && !LOGGED_REASONS.includes(errorInfo(error)?.reason)) throw new InDoubt(request, error);
      throw error;
    }
  }

  /** Yields all matches of a text in an index. Only an empty token ends the pages: a page may be short or empty. */
  async *find(index, text) {
    const request = { index, match: { case: "equals", value: Buffer.from(text) }, withRecords: true };
    do {
      const page = await this.#retry("getByIndex", request);
      yield* page.matches;
      request.pageToken = page.nextPageToken;
    } while (request.pageToken.length > 0);
  }
}

async function run(args) {
  if (args.length !== 1) throw new Error("name a city");
  const endpoints = process.env.RINGHOLD_ENDPOINTS || "127.0.0.1:50051,127.0.0.1:50053,127.0.0.1:50055";
  const { RINGHOLD_TLS_CA_FILE: caFile, RINGHOLD_TOKEN: token } = process.env;
  const [city] = args;
  const cluster = new Cluster(endpoints.split(","), caFile, token);
  console.log(`visit ${await cluster.increment(Buffer.from(`visits/${city}`))}`);
  for await (const match of cluster.find("by_city", city)) {
    console.log(`${Buffer.from(match.key)} ${Buffer.from(match.record.value)}`);
  }
}

try {
  await run(process.argv.slice(2));
} catch (error) {
  console.error(error.message);
  process.exitCode = 1;
}
