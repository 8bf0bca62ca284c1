// A client on grpc-js, for test_other_clients.py. Prints the result of each check on a line.
import grpc from "@grpc/grpc-js";

const SERVICE = "/test.Conformance/";
const same = (bytes) => bytes;
const client = new grpc.Client(process.argv[2], grpc.credentials.createInsecure());
const nameOf = (code) => Object.keys(grpc.status).find((name) => grpc.status[name] === code);

function call(method, request, { metadata = new grpc.Metadata(), options = {} } = {}) {
  return new Promise((resolve) => {
    const found = { initial: new grpc.Metadata(), trailing: new grpc.Metadata() };
    const finish = () => "code" in found && "response" in found && resolve(found);
    const running = client.makeUnaryRequest(SERVICE + method, same, same, request, metadata, options, (error, response) => {
      found.response = response ?? Buffer.alloc(0);
      finish();
    });
    running.on("metadata", (initial) => (found.initial = initial));
    running.on("status", (status) => {
      Object.assign(found, { code: nameOf(status.code), details: status.details, trailing: status.metadata });
      finish();
    });
  });
}

const none = Buffer.alloc(0);
let found = await call("Echo", Buffer.from("hello"));
console.log("echo:", found.response.toString(), found.code);
found = await call("Echo", Buffer.alloc(3000000));
console.log("large:", found.response.length, found.code);

const metadata = new grpc.Metadata();
metadata.set("x-text", "sent");
found = await call("Metadata", none, { metadata });
const [initial, trailing] = [found.initial.get("x-initial"), found.trailing.get("x-trailing")];
console.log("metadata:", found.response.toString(), `[${initial}] [${trailing}]`, found.code);

found = await call("Refuse", none);
console.log("status:", found.details, found.code);
found = await call("Absent", none);
console.log("unknown method:", found.code);
found = await call("Wait", none, { options: { deadline: Date.now() + 300 } });
console.log("deadline:", found.code);

const stream = client.makeBidiStreamRequest(SERVICE + "EchoAll", same, same, new grpc.Metadata(), {});
let received = 0;
stream.on("data", () => received++);
const ended = new Promise((resolve) => stream.on("status", resolve));
for (let number = 0; number < 100; number++) stream.write(Buffer.from(String(number)));
stream.end();
const status = await ended;
console.log("stream:", received, status.code === grpc.status.OK);
client.close();
