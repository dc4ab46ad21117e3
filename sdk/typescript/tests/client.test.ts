// The client against real members. What every SDK does is in the conformance suite; here is what is JavaScript's own.
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { after, before, test } from "node:test";
import { Client, ConditionFailedError, type Entry, lastIndexIs, SynodError } from "@synod/client";
import { type Cluster, startCluster } from "@synod/client/testing";
import { captureWarnings, eventually, texts } from "./support.js";

let cluster: Cluster;
let log: Client;

before(async () => {
  cluster = await startCluster();
  log = new Client({ socket: cluster.sockets[0] });
});

after(async () => {
  await log.close();
  await cluster.stop();
});

test("appends of 64 tasks are in the log once and at their indexes after the leader is killed", async () => {
  const begin = (await log.tail()) + 1;
  const places = new Map<string, number>();
  const leader = await cluster.leader();
  // Every task has half of its appends behind it when the leader dies.
  let behind = 0;
  let kill = (): void => {};
  const killed = new Promise<void>((resolve) => {
    kill = resolve;
  }).then(() => cluster.kill(leader));
  const client = new Client({ socket: cluster.sockets[(leader + 1) % 3] });
  const task = async (_: unknown, worker: number): Promise<void> => {
    for (let number = 0; number < 20; number += 1) {
      if (number === 10) behind += 1;
      if (behind === 64) kill();
      const text = `${worker}.${number}`;
      places.set(text, (await client.append(text, { timeout: 60_000 })).firstIndex);
    }
  };
  await Promise.all(Array.from({ length: 64 }, task));
  await killed;
  await cluster.start(leader);
  const found = new Map<string, number>();
  for await (const entry of client.read(begin)) found.set(entry.text, entry.index);
  assert.deepEqual(new Map([...found].sort()), new Map([...places].sort()));
  assert.equal((await client.tail()) - begin + 1, 64 * 20);
  await client.close();
});

test("an aborted signal rejects a request with its reason, and nothing is sent", async () => {
  const reason = new Error("enough");
  const signal = AbortSignal.abort(reason);
  await assert.rejects(log.append("never", { signal }), reason);
  await assert.rejects(log.append("never", { signal, key: "never" }), reason);
  await assert.rejects(log.tail({ signal }), reason);
  await log.append("later");
  assert.ok(!(await texts(log.read())).includes("never"));
});

test("a buffer that is reused between appends does not change them", async () => {
  const buffer = Buffer.alloc(1);
  const [first] = await Promise.all([..."abcde"].map((letter) => log.append(buffer.fill(letter))));
  assert.deepEqual(await texts(log.read(first?.firstIndex)), [..."abcde"]);
});

test("a huge key or huge multi-byte headers are rejected locally, between other appends", async () => {
  const first = log.append("before");
  const tooLarge = { name: "NotAppendedError", reason: "TOO_LARGE", resource: "REQUEST" };
  await assert.rejects(log.append("x", { key: Buffer.alloc(5 << 20) }), tooLarge);
  await assert.rejects(log.append({ payload: "x", headers: { a: "€".repeat(2 << 20) } }), tooLarge);
  assert.equal((await log.append("after")).firstIndex, (await first).firstIndex + 1);
});

test("close waits for appends with a key, which may be between two attempts", async () => {
  const client = new Client({ socket: cluster.sockets[2] });
  await cluster.kill(2);
  const appended = client.append("retried", { key: "retried" });
  const closed = client.close();
  await cluster.start(2);
  await closed;
  assert.deepEqual(await texts(log.read((await appended).firstIndex)), ["retried"]);
});

test("a listener that throws or rejects is a warning, and affects nothing else", async () => {
  using warnings = captureWarnings();
  await using client = new Client({ socket: `unix://${cluster.sockets[0]}` });
  const events: string[] = [];
  client.onConnection(() => assert.fail("thrown"));
  client.onConnection(async () => assert.fail("rejected"));
  client.onConnection((event) => events.push(event));
  await client.tail();
  await eventually(() => warnings.length === 2);
  assert.deepEqual(events, ["connected"]);
  assert.deepEqual([...warnings].sort(), ["a connection listener failed: rejected", "a connection listener failed: thrown"]);
});

test("status has the names and values of the other SDKs", async () => {
  await eventually(async () => (await log.status()).ready);
  const { state, role, reason, logId } = await log.status();
  assert.deepEqual([state, reason, logId], ["active", "", await log.logId()]);
  assert.match(role, /^(leader|follower|candidate)$/);
});

test("a checkpoint can be read again after a partial read", async () => {
  const state = randomBytes(3 << 20);
  await log.checkpoints.save(await log.tail(), state);
  const checkpoint = await log.checkpoints.fetch();
  for await (const _ of checkpoint) break;
  assert.ok((await checkpoint.bytes()).equals(state));
});

test("an entry has its payload as bytes and text, its headers and its time", async () => {
  const since = Date.now() - 60_000;
  const { firstIndex, lastIndex } = await log.appendMany([
    { payload: "{}", headers: { kind: "test" } },
    new Uint8Array([0, 255]),
  ]);
  const entries: Entry[] = [];
  for await (const entry of await log.subscribe(firstIndex, { until: lastIndex })) entries.push(entry);
  const [first, second] = entries;
  assert.deepEqual([first?.text, { ...first?.headers }], ["{}", { kind: "test" }]);
  assert.deepEqual([...(second?.payload ?? [])], [0, 255]);
  assert.ok((first?.time?.getTime() ?? 0) > since);
});

test("an error has its class, name, reason and details", async () => {
  const { lastIndex: tail } = await log.append("last");
  await assert.rejects(log.append("never", { condition: lastIndexIs(tail - 1) }), (error) => {
    assert.ok(error instanceof ConditionFailedError && error instanceof SynodError);
    assert.deepEqual([error.name, error.reason, error.conflict], ["ConditionFailedError", "CONDITION_FAILED", tail]);
    return true;
  });
});

test("the cluster's faults", async () => {
  await assert.rejects(cluster.kill(3), /member must be from 0 to 2/);
  await cluster.slow(1, 20);
  await cluster.cut(2);
  await log.append("meanwhile", { timeout: 60_000 });
  await cluster.heal(1);
  await cluster.heal(2);
  const leader = await cluster.leader();
  await cluster.pause(leader);
  const other = new Client({ socket: cluster.sockets[(leader + 1) % 3] });
  await other.append("without the leader", { timeout: 60_000 });
  assert.notEqual(await cluster.leader(), leader);
  await cluster.resume(leader);
  await other.close();
});
