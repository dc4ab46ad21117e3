// The replicated machine: the example as a program, and what happens when a machine fails.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { Client, type Entry } from "@synod/client";
import { MachineFailedError, Replica, ResultUnknownError, type StateMachine } from "@synod/client/machine";
import { startCluster } from "@synod/client/testing";
import { captureWarnings, eventually, retainEntries, run, unchecked } from "./support.js";

/** Adds what is appended. */
class Counter implements StateMachine {
  sum = 0;

  apply(entry: Entry): number {
    const more = Number(entry.text);
    if (Number.isNaN(more)) throw new TypeError(`${entry.text} is no number`);
    this.sum += more;
    return this.sum;
  }

  snapshot(): string {
    return String(this.sum);
  }

  restore(state: Buffer): void {
    this.sum = Number(state);
  }
}

test("the example is the same at every member, and skips what is no command", async () => {
  await using cluster = await startCluster();
  const example = fileURLToPath(new URL("../examples/store.js", import.meta.url));
  const store = async (member: number, ...words: string[]): Promise<string> => {
    const env = { ...process.env, SYNOD_SOCKET: cluster.sockets[member] };
    return (await run(process.execPath, [example, ...words], { env, timeout: 60_000 })).stdout.trim();
  };
  assert.equal(await store(0, "set", "color", "red"), "before: undefined");
  await run(process.env["SYNOD"] ?? "synod", ["append", "hello", "--socket", cluster.sockets[0] as string]);
  assert.equal(await store(1, "set", "color", "blue"), "before: red");
  const leader = await cluster.leader();
  await cluster.kill(leader);
  assert.equal(await store((leader + 1) % 3, "get", "color"), "blue");
  assert.equal(await store((leader + 2) % 3, "delete", "color"), "before: blue");
  const source = readFileSync(fileURLToPath(new URL("../../examples/store.ts", import.meta.url)), "utf8");
  assert.ok(source.split("\n").length <= 55);
});

test("system entries are not applied", async () => {
  await using cluster = await startCluster();
  await using log = new Client({ socket: cluster.sockets[0] as string });
  const machine = new Counter();
  machine.apply = () => ++machine.sum;
  await using replica = await Replica.start(log, machine);
  await log.append("1", { type: "job" });
  await log.queue("jobs").create({ types: ["job"] });
  assert.equal(await log.queue("jobs").cancel([1]), 1);
  assert.equal(await replica.query(({ sum }) => sum), 1);
  assert.equal(await replica.propose("1"), 2);
});

test("replicas agree, results are exact, and a new replica starts from a checkpoint", async () => {
  await using cluster = await startCluster();
  const logs = cluster.sockets.map((socket) => new Client({ socket }));
  const replicas = await Promise.all(logs.map((log) => Replica.start(log, new Counter(), { checkpointEvery: 5 })));
  const [log, first, second] = [logs[0] as Client, replicas[0] as Replica<Counter>, replicas[1] as Replica<Counter>];
  assert.deepEqual([await first.propose("1"), await second.propose("10"), await first.propose("100")], [1, 11, 111]);
  // A retry returns the result of the first proposal.
  const once = { key: "once" };
  assert.deepEqual([await first.propose("1000", once), await second.propose("1000", once)], [1111, 1111]);
  assert.equal(await second.query(({ sum }) => sum), 1111);
  while ((await log.checkpoints.list()).at(-1)?.index === 0) await first.propose("0");
  for (const replica of replicas) await replica.close();
  const later = await Replica.start(log, new Counter());
  assert.ok(later.startedFrom >= 4);
  assert.equal(await later.query(({ sum }) => sum), 1111);
  await assert.rejects(later.propose("1000", once), (error) => error instanceof ResultUnknownError && error.index === 4);
  await later.close();
  for (const one of logs) await one.close();
});

/** A client of a new log with one member. */
async function openLog() {
  const cluster = await startCluster({ replicas: 1 });
  const log = new Client({ socket: cluster.sockets[0] });
  return { cluster, log, [Symbol.asyncDispose]: () => log.close().then(() => cluster.stop()) };
}

test("a failure of apply is the error of done and of every later call, also after close", async () => {
  await using env = await openLog();
  using warnings = captureWarnings();
  const replica = await Replica.start(env.log, new Counter());
  assert.equal(await replica.propose("1"), 1);
  const error = await replica.propose("no number").catch((error: unknown) => error);
  assert.ok(error instanceof MachineFailedError && error.cause instanceof TypeError);
  assert.equal(error.message, "the state machine failed in apply at index 2: no number is no number");
  await replica.close();
  for (const call of [replica.done, replica.propose("1"), replica.query(({ sum }) => sum, { local: true })]) {
    await assert.rejects(call, (later) => later === error);
  }
  assert.equal(await env.log.tail(), 2);
  assert.deepEqual([...warnings], [`the replica has stopped: ${error.message}`]);
});

test("methods that return a promise without being declared async stop the replica", async () => {
  await using env = await openLog();
  const { log } = env;
  const late = (): never => unchecked(Promise.reject(new Error("must not be an unhandled rejection")));
  const start = (methods: Partial<StateMachine>) =>
    Replica.start(log, Object.assign(new Counter(), methods), { checkpointInterval: 10 });
  const failure = (method: string) => ({
    name: "MachineFailedError",
    index: 1,
    message: new RegExp(`${method} must be synchronous`),
  });
  await assert.rejects(start({ snapshot: late }), { ...failure("snapshot"), index: 0 });
  await log.append("1");
  await assert.rejects((await start({ apply: late })).done, failure("apply"));
  // The restored state is compared with its checkpoint, so a broken snapshot fails these starts too.
  await assert.rejects(start({ snapshot: late }), { ...failure("snapshot"), index: 0 });
  await assert.rejects(start({ snapshot: () => unchecked({}) }), /the result of snapshot must be a string/);
  assert.deepEqual(
    (await log.checkpoints.list()).map(({ index }) => index),
    [0],
  );
  await log.checkpoints.save(1, "1");
  // The error is that of the last checkpoint that was tried.
  await assert.rejects(start({ restore: late }), { ...failure("restore"), index: 0 });

  await using replica = await start({});
  await assert.rejects(
    replica.query(async ({ sum }) => sum),
    /read must be synchronous/,
  );
  await assert.rejects(replica.query(late), /read must be synchronous/);
  await assert.rejects(replica.propose(unchecked({ add: 1 })), /^TypeError: command must be/);
  assert.equal(await replica.propose("1"), 2);
});

test("during a slow replay start returns, requests end at their timeout, and close stops it", async (t) => {
  await using env = await openLog();
  await env.log.appendMany(Array(4_000).fill("1"));
  const slow = new Counter();
  slow.apply = () => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20);
    slow.sum += 1;
    return slow.sum;
  };
  const replica = await Replica.start(env.log, slow);
  await assert.rejects(
    replica.query(({ sum }) => sum, { timeout: 1_500 }),
    { reason: "BEHIND" },
  );
  await assert.rejects(replica.propose("1", { timeout: 1_500 }), { name: "ResultUnknownError", index: 4_001, reason: "BEHIND" });
  const append = t.mock.method(env.log, "append");
  const pending = assert.rejects(replica.propose("1"), { name: "ResultUnknownError", index: 4_002, reason: "CLOSED" });
  const [controller, cause] = [new AbortController(), new Error("enough")];
  const cancelled = replica.propose("1", { signal: controller.signal });
  await Promise.all(append.mock.calls.map(({ result }) => result));
  controller.abort(cause);
  await assert.rejects(cancelled, { name: "ResultUnknownError", index: 4_003, cause });
  await replica.close();
  const { sum } = slow;
  await Promise.all([pending, replica.done, env.log.tail()]);
  assert.ok(sum > 0 && sum < 4_000 && slow.sum === sum, `applied ${sum}, then ${slow.sum}`);
});

test("a failed save is a warning, and is retried without a new entry", async (t) => {
  await using env = await openLog();
  using warnings = captureWarnings();
  await using replica = await Replica.start(env.log, new Counter(), { checkpointEvery: 1 });
  t.mock.method(
    unchecked(env.log.checkpoints) as { saveStream(): Promise<void> },
    "saveStream",
    () => Promise.reject(new Error("the disk is full")),
    { times: 1 },
  );
  await replica.propose("1");
  await eventually(async () => (await env.log.checkpoints.list()).at(-1)?.index === 1);
  assert.match(warnings.join(), /checkpoint at index 1 was not saved.*the disk is full/);
});

test("a replica whose position is before a trim continues from the newer checkpoint", async () => {
  await using env = await openLog();
  const { log } = env;
  await retainEntries(env.cluster, 1);
  await using running = await Replica.start(log, new Counter(), { checkpointEvery: 1 });
  for (const text of ["1", "2", "3"]) await running.propose(text);
  await eventually(async () => (await running.propose("0")) === 6 && (await log.bounds()).firstIndex > 2);
  const position = { logId: await log.logId(), index: 1 };
  await using replica = await Replica.start(log, Object.assign(new Counter(), { sum: 1 }), { position });
  assert.ok(replica.startedFrom > 1);
  assert.equal(await replica.query(({ sum }) => sum), 6);
});

test("a machine that is started again is reset to its initial state", async () => {
  await using env = await openLog();
  const reused = new Counter();
  for (const sum of [1, 2]) {
    await using replica = await Replica.start(env.log, reused);
    assert.equal(await replica.propose("1"), sum);
  }
});

test("start fails at the client's timeout if the member cannot be reached", { timeout: 30_000 }, async (t) => {
  await using log = new Client({ socket: "/nonexistent.sock", timeout: 200 });
  await assert.rejects(Replica.start(log, new Counter(), { signal: t.signal }), { reason: "TRANSPORT" });
});

test("closing a replica cancels its pending appends", async () => {
  await using env = await openLog();
  const replica = await Replica.start(env.log, new Counter());
  await env.cluster.kill(0);
  const pending = Promise.allSettled([replica.propose("1"), replica.propose("1", { key: "k" })]);
  await replica.close();
  await env.cluster.start(0);
  for (const outcome of await pending) {
    assert.ok(outcome.status === "rejected");
    assert.deepEqual([outcome.reason.name, outcome.reason.reason], ["OutcomeUnknownError", "CLOSED"]);
  }
  assert.equal((await env.log.append("0")).firstIndex, 1);
});

test("proposals report their index if the machine fails at an earlier entry, or the client is closed", async () => {
  await using env = await openLog();
  const failing = await Replica.start(env.log, Object.assign(new Counter(), { apply: () => assert.fail() }));
  await Promise.all([
    assert.rejects(failing.propose("1"), { name: "MachineFailedError", index: 1 }),
    assert.rejects(failing.propose("1"), { name: "ResultUnknownError", index: 2 }),
  ]);
  const replica = await Replica.start(env.log, new Counter());
  const indexes = [3, 4, 5];
  // The sum is the index.
  const pending = indexes.map(() => replica.propose("1").catch((error: ResultUnknownError) => error.index));
  await env.log.close();
  assert.deepEqual(await Promise.all(pending), indexes);
});

test("entries outside the query do not displace a result", async () => {
  await using cluster = await startCluster({ replicas: 1 });
  const log = cluster.client();
  await using replica = await Replica.start(log, new Counter(), { query: { types: ["add"] }, checkpointName: "sum" });
  const once = { type: "add", key: "once" };
  assert.equal(await replica.propose("1", once), 1);
  await log.appendMany(Array(2_000).fill("other"));
  assert.equal(await replica.propose("1", { type: "add" }), 2);
  assert.equal(await replica.propose("1", once), 1);
});

test("a replica beside a new member survives the loss of that member's disk", async () => {
  await using cluster = await startCluster({ replicas: 1 });
  await cluster.scale(3);
  await using replica = await Replica.start(cluster.client(2), new Counter());
  assert.equal(await replica.propose("1"), 1);
  await cluster.kill(2);
  await cluster.wipe(2);
  assert.equal(await replica.propose("1"), 2);
});
