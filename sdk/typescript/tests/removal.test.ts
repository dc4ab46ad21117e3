// Copies that a deletion, a redaction or an expiry makes out of date, and replicas that share their log.
import assert from "node:assert/strict";
import { join } from "node:path";
import { test } from "node:test";
import type { Aggregate } from "@synod/client";
import { Replica } from "@synod/client/machine";
import { startCluster } from "@synod/client/testing";
import { eventually, MemoryModel, run, texts } from "./support.js";

const joined: Aggregate<string> = { initial: "", evolve: (state, entry) => state + entry.text };
const orders = { categories: ["order"] };

test("a snapshot learns of a redaction and of an expiry", async () => {
  await using cluster = await startCluster({ replicas: 1, retention: { rules: [{ category: "cart", maxIdle: "1h" }] } });
  const log = cluster.client();
  const cart = log.stream("cart:1");
  await cart.append("address", { tags: ["user:1"] });
  const [before, events] = [await cart.fold(joined), await cart.subscribe(2)];
  await log.stream("user:1").delete({ erase: true });
  const snapshot = await cart.fold(joined, { snapshot: before });
  assert.equal(snapshot.state, "");
  assert.equal((await cart.fold(joined, { snapshot: { ...snapshot, state: "kept" } })).state, "kept");
  await cluster.advanceTime(7_200_000);
  await cluster.advanceTime(7_200_000);
  assert.equal((await events.next({ timeout: 60_000 })).value?.tombstone, "idle");
  await assert.rejects(cart.fold(joined, { snapshot }), { reason: "COMPACTED" });
});

test("the state has no tombstones, and no part of a stream", async () => {
  await using cluster = await startCluster({ replicas: 1 });
  const log = cluster.client();
  const stream = log.stream("order:2");
  await log.stream("order:1").append("kept");
  await stream.appendMany(Array(2_000).fill(""));
  const entries = stream.read(1, { state: true });
  await entries.next();
  await stream.delete({ erase: true });
  await assert.rejects(texts(entries), { reason: "COMPACTED" });
  assert.equal((await texts(await log.subscribe({ last: 1 }, { query: orders, until: "tail" })))[0], "kept");
});

test("a projection that is out of date fails or is rebuilt", async () => {
  await using cluster = await startCluster({ replicas: 1 });
  const log = cluster.client();
  const model = new MemoryModel();
  const options = { consumer: "report", until: "tail" } as const;
  for (const name of ["order:1", "order:2"]) await log.stream(name).append("");
  await log.project(orders, model, options);
  await log.consumers.delete("report");
  await log.stream("order:1").delete();
  await run(process.env["SYNOD"] ?? "synod", ["admin", "purge", "--data-dir", join(cluster.directory, "dev-0")]);
  await assert.rejects(log.project(orders, model, options), { reason: "COMPACTED" });
  const reset = (previous: string) => {
    assert.equal(previous, model.stored);
    Object.assign(model, new MemoryModel());
    return true;
  };
  await log.project(orders, Object.assign(model, { reset }), options);
  assert.deepEqual(model.indexes, [2]);
});

test("a replica follows a query from its own position", async () => {
  await using cluster = await startCluster({ replicas: 1 });
  const log = cluster.client();
  const counter = (count: number) => ({
    count,
    apply() {
      return ++this.count;
    },
    snapshot() {
      return Buffer.alloc(this.count);
    },
    restore(state: Buffer) {
      this.count = state.length;
    },
  });
  for (const type of ["add", "other", "add", "other"]) await log.append("", { type });
  const options = { query: { types: ["add"] }, checkpointName: "counter" };
  await using first = await Replica.start(log, counter(0), options);
  await eventually(() => first.applied === 4);
  assert.equal(await first.propose("", { type: "add" }), 3);
  await assert.rejects(first.propose(""), /does not match/);
  await using resumed = await Replica.start(log, counter(100), { ...options, position: { logId: await log.logId(), index: 1 } });
  assert.equal(await resumed.query(({ count }) => count), 102);
  await assert.rejects(Replica.start(log, counter(0), { position: { logId: "other", index: 1 } }), { reason: "OTHER_LOG" });
});
