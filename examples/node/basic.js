// Stores and finds a record, and counts a visit with gRPC's own retries. See docs/guide/other-languages.md.
import { call, connect } from "./channel.js";

const endpoints = process.env.RINGHOLD_ENDPOINTS || "127.0.0.1:50051,127.0.0.1:50053,127.0.0.1:50055";
using nodes = connect(endpoints);
const { store, kv } = nodes;

const dog = Buffer.from("dog");
await call(store, "set", { key: Buffer.from("pet/1"), value: Buffer.from("Rex"), index: "species", indexValue: dog });
const found = await call(store, "getByIndex", { index: "species", value: dog });
console.log(`[${found.keys.join(" ")}]`);

const request = { key: Buffer.from("visits/pets"), delta: 1 };
console.log(`visit ${(await call(kv, "increment", request)).number}`);
