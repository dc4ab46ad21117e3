// Streams and workers: what the conformance suite cannot provoke, and what is particular to JavaScript.
import assert from "node:assert/strict";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { promisify } from "node:util";
import { type handleBidiStreamingCall, type handleUnaryCall, Metadata, Server, ServerCredentials } from "@grpc/grpc-js";
import { Client, lastIndexIs } from "@synod/client";
import { type Cluster, startCluster } from "@synod/client/testing";
import protobuf from "protobufjs";
import { captureWarnings, eventually, unchecked } from "./support.js";

let cluster: Cluster;
let log: Client;

before(async () => {
  cluster = await startCluster({ replicas: 1 });
  log = new Client({ socket: cluster.sockets[0] });
});

after(async () => {
  await log.close();
  await cluster.stop();
});

// biome-ignore lint/suspicious/noExplicitAny: the package does not export the types of its messages
type Message = any;

const { descriptor } = await import(new URL("wire/messages.js", import.meta.resolve("@synod/client")).href);
const service = protobuf.Root.fromJSON({ nested: descriptor }).resolveAll().lookupService("synod.v1.Log");

/** A client of a member that has only this method of the service Log. */
async function fakeMember(name: string, handler: handleUnaryCall<Message, Message> | handleBidiStreamingCall<Message, Message>) {
  const [server, socket] = [new Server(), join(cluster.directory, name)];
  const method: Message = service.methods[name];
  const encode = (message: Message): Buffer => method.resolvedResponseType.encode(message).finish();
  const decode = (bytes: Buffer): Message => method.resolvedRequestType.decode(bytes);
  server.register(`/synod.v1.Log/${name}`, handler, encode, decode, method.requestStream ? "bidi" : "unary");
  await promisify(server.bindAsync.bind(server))(`unix:${socket}`, ServerCredentials.createInsecure());
  const client = new Client({ socket });
  return { client, [Symbol.asyncDispose]: () => client.close().then(() => server.forceShutdown()) };
}

test("BEYOND_TAIL does not settle an earlier attempt with a key", async () => {
  const appendStream: handleBidiStreamingCall<Message, Message> = (call) => {
    call.sendMetadata(Metadata.fromHttp2Headers({ "synod-log": "fake" }));
    // First OUTCOME_UNKNOWN, then BEYOND_TAIL with NOT_APPENDED.
    const failures = [{ code: 14, reason: 2, outcome: 2 }];
    call.on("data", ({ requestId }) =>
      call.write({ requestId, failure: failures.pop() ?? { code: 11, reason: 16, outcome: 1 } }),
    );
  };
  await using member = await fakeMember("AppendStream", appendStream);
  for (const name of ["OutcomeUnknownError", "NotAppendedError"]) {
    await assert.rejects(member.client.append("x", { key: name, condition: lastIndexIs(7) }), { name, reason: "BEYOND_TAIL" });
  }
});

test("a load continues after an empty page, and ends with the last page", async () => {
  const pages: Record<number, object> = {
    1: { more: true, next: 4, lastIndex: 9 },
    4: { entries: [{ index: 5 }], more: true, next: 7, lastIndex: 10 },
    7: { entries: [{ index: 9 }], next: 13, through: 12, lastIndex: 12 },
  };
  const read: handleUnaryCall<Message, Message> = ({ request }, respond) => respond(null, pages[Number(request.from)]);
  await using member = await fakeMember("Read", read);
  const { entries, through } = await member.client.load({ tags: ["t"] });
  assert.deepEqual([entries.map(({ index }) => index), through], [[5, 9], 12]);
});

test("a guard that is undefined is an error, not an unconditional append", async () => {
  for (const name of ["expected", "condition", "ack"]) {
    await assert.rejects(log.stream("guarded").append("x", unchecked({ [name]: undefined })), TypeError);
  }
  await assert.rejects(log.append("x", unchecked({ expected: 0 })), /"expected"/);
});

test("the options of an append apply to every entry", async () => {
  const stream = log.stream("options");
  await stream.appendMany(["a", { payload: "b", type: "own", tags: ["more"] }], { type: "default", tags: ["all"] });
  const found = (await stream.load()).entries.map(({ type, tags }) => `${type} ${tags}`);
  assert.deepEqual(found, ["default all,options", "own all,more,options"]);
});

test("through does not pass entries that close has discarded", async () => {
  const { firstIndex } = await log.stream("closed").appendMany(["a", "b", "c"]);
  const subscription = await log.stream("closed").subscribe();
  await subscription.next();
  await subscription.close();
  assert.equal(subscription.through, firstIndex);
});

test("a worker records whatever its handler throws", async () => {
  using warnings = captureWarnings();
  const [queue, stop] = [log.queue("thrown"), new AbortController()];
  await queue.create({ tags: ["thrown"] }, { maxAttempts: 1 });
  await log.stream("thrown").append("x");
  const handler = (): never => {
    stop.abort();
    throw { code: 7 };
  };
  await queue.work(handler, { signal: stop.signal });
  assert.deepEqual((await queue.jobs({ state: "dead" }))[0]?.error, "{ code: 7 }");
  await eventually(() => warnings.some((text) => text.includes("code: 7")));
});

test("a connection error has only its cause", async () => {
  await using nowhere = new Client({ socket: "/nowhere" });
  await assert.rejects(nowhere.tail({ timeout: 500 }), { message: "connect ENOENT /nowhere" });
});

test("a failed job keeps the name and the place of its error, and a handler that hangs ends its worker", async () => {
  using warnings = captureWarnings();
  const queue = log.queue("hanging");
  await queue.create({ tags: ["hanging"] }, { maxAttempts: 1, jobTimeout: 1_000 });
  await log.stream("hanging").append("throws");
  await log.stream("hanging").append("aggregates");
  await log.stream("hanging").append("hangs");
  const send = async ({ entry }: { entry: { text: string } }): Promise<void> => {
    if (entry.text === "throws") throw new TypeError("no address");
    if (entry.text === "aggregates") throw new AggregateError([new RangeError("no port")], "all failed");
    await new Promise(() => undefined);
  };
  await assert.rejects(queue.work(send), { reason: "LEASE_LOST", message: /has not stopped after its timeout/ });
  const [thrown, aggregated, hung] = await queue.jobs({ state: "dead" });
  assert.equal(aggregated?.error, "RangeError: no port\nin AggregateError: all failed");
  assert.match(thrown?.error ?? "", /^TypeError: no address\n(…\n)?at .*send/);
  assert.match(hung?.error ?? "", /timeout/);
  await eventually(() => warnings.some((text) => text.includes("the worker ends")));
});
