// Aggregates, projections and the last entries, each with a log of its own; and the time of that log.
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import type { Aggregate, Batch, Entry } from "@synod/client";
import { startCluster } from "@synod/client/testing";
import { eventually, MemoryModel, texts, unchecked } from "./support.js";

const counter: Aggregate<number> = { initial: 0, evolve: (count) => count + 1 };

test("racing decisions each see all earlier ones", async () => {
  await using cluster = await startCluster({ replicas: 1 });
  const stream = cluster.client().stream("a");
  const book = (count: number) => (count < 5 ? [String(count)] : []);
  const decisions = await Promise.all(Array.from({ length: 8 }, () => stream.decide(counter, book, { type: "booked" })));
  assert.equal(decisions.filter(({ appended }) => appended).length, 5);
  assert.deepEqual(await texts(stream.read()), [..."01234"]);
  await assert.rejects(
    stream.decide(counter, () => assert.fail("full")),
    /full/,
  );
  await assert.rejects(
    stream.decide(counter, () => unchecked("text")),
    TypeError,
  );
  await assert.rejects(stream.decide(counter, book, unchecked({ expected: 0 })), TypeError);
});

test("a decision on a remembered stream gets the same entries as a load", async () => {
  await using cluster = await startCluster({ replicas: 1 });
  const stream = cluster.client().stream("a");
  const entry = { payload: "x", headers: { name: "ada" }, type: "timer", tags: ["b"], delay: 60_000 };
  await stream.appendMany([...Array(100).fill(""), entry]);
  const all: Aggregate<Entry[]> = { initial: () => [], evolve: (entries, next) => [...entries, next] };
  const { entries } = await stream.load();
  assert.deepEqual((await stream.decide(all, () => ["y"])).snapshot.state, entries);
});

test("decisions remember nothing that the application can change, and an aborted one gives up its turn", async () => {
  await using cluster = await startCluster({ replicas: 1 });
  const stream = cluster.client().stream("a");
  // Only a long stream is remembered.
  await stream.appendMany(Array(100).fill(""));
  const vandal: Aggregate<string> = {
    initial: "",
    evolve(text, entry) {
      const result = text + entry.text;
      entry.payload.fill(0);
      return result;
    },
  };
  const abort = new AbortController();
  const decide = (signal?: AbortSignal) =>
    stream.decide(vandal, () => ["a"], { signal }).then(({ snapshot }) => snapshot.state, String);
  const states = [decide(), decide(abort.signal), decide(), decide(), decide()];
  abort.abort("aborted");
  assert.deepEqual(await Promise.all(states), ["", "aborted", "a", "aa", "aaa"]);
  assert.equal((await stream.decide(counter, () => ["b"])).snapshot.state, 104);
});

test("streams do not share the initial state", async () => {
  await using cluster = await startCluster({ replicas: 1 });
  const mutating: Aggregate<Set<string>> = { initial: () => new Set(), evolve: (all, entry) => all.add(entry.text) };
  for (const name of "ab") {
    const stream = cluster.client().stream(name);
    await stream.append(name);
    assert.deepEqual([...(await stream.fold(mutating)).state], [name]);
    await assert.rejects(stream.fold(unchecked({ ...mutating, initial: new Set() })), /aggregate.initial/);
  }
});

test("a snapshot is used only while it is valid", async () => {
  await using cluster = await startCluster({ replicas: 1 });
  const stream = cluster.client().stream("a");
  await stream.append("");
  const snapshot = { ...(await stream.fold(counter)), state: 100 };
  await stream.append("");
  assert.equal((await stream.decide(counter, () => [], { snapshot })).snapshot.state, 101);
  await using other = await startCluster({ replicas: 1 });
  assert.equal((await other.client().stream("a").fold(counter, { snapshot })).state, 0);
  await stream.delete();
  await stream.append("");
  assert.equal((await stream.fold(counter, { snapshot })).state, 1);
});

test("a projection continues after a restart of its member", async () => {
  await using cluster = await startCluster({ replicas: 1 });
  const [log, query, stop] = [cluster.client(), { tags: ["a"] }, new AbortController()];
  const model = new MemoryModel();
  const projection = log.project(query, model, { consumer: "report", signal: stop.signal });
  await log.append("", query);
  await eventually(() => model.indexes.includes(1));
  await cluster.kill(0);
  await cluster.start(0);
  await log.append("", query);
  await eventually(() => model.indexes.includes(2));
  stop.abort();
  await assert.rejects(projection, { name: "AbortError" });
  assert.deepEqual([model.indexes, await log.locks()], [[1, 2], []]);
});

test("the last entries are followed by new ones", async () => {
  await using cluster = await startCluster({ replicas: 1 });
  const log = cluster.client();
  const received = [];
  for (const tag of "abaaa") {
    received.push(texts(await log.stream("a").subscribe({ last: 2 }, { until: 5 })));
    await log.stream(tag).append(String(received.length));
  }
  assert.deepEqual(
    (await Promise.all(received)).map((all) => all.join("")),
    ["1345", "1345", "1345", "1345", "345"],
  );
});

test("the loops start after retention has passed a timer", { timeout: 120_000 }, async () => {
  await using cluster = await startCluster({ replicas: 1, retention: { maxAge: "1d", rules: [{ truncate: true }] } });
  const [log, day, query] = [cluster.client(), 86_400_000, { tags: ["a"] }];
  const stream = log.stream("a");
  const appendAndExpire = async () => {
    const { lastIndex } = await stream.append("");
    while ((await log.bounds()).firstIndex <= lastIndex) {
      await cluster.advanceTime(2 * day);
      await setTimeout(100);
    }
  };
  await appendAndExpire();
  await stream.append("2", { delay: 10_000 * day });
  await appendAndExpire();
  await stream.append("4");
  assert.deepEqual(await texts(await stream.subscribe({ last: 20 }, { until: "tail" })), ["4"]);
  assert.deepEqual(await texts(await stream.subscribe({ last: 20 }, { retainedOnly: true, until: "tail" })), ["2", "4"]);

  const fail = { position: () => "", apply: () => assert.fail("applied"), reset: () => assert.fail("reset") };
  await assert.rejects(log.project(query, fail), { reason: "COMPACTED" });
  const options = { consumer: "report", retainedOnly: true, until: "tail" } as const;
  await log.project(query, new MemoryModel(), options);
  assert.equal((await log.consumers.get("report")).index, 4);
  // A rebuild.
  await assert.rejects(log.project(query, fail, options), /applied/);
  assert.equal((await log.consumers.get("report")).index, 1);
});

test("a cluster has settings, and advances its time", async () => {
  await assert.rejects(startCluster({ replicas: 1, retention: { maxAge: "soon" } }), /maxAge/);
  await using cluster = await startCluster({ replicas: 1, retention: { maxAge: "1d" } });
  const log = cluster.client();
  const queue = log.queue("timers");
  await queue.create({ types: ["timer"] });
  await log.append("", { type: "timer", delay: 4 * 3_600_000 });
  await cluster.advanceTime(2 * 3_600_000);
  assert.deepEqual(await queue.claim(), []);
  await cluster.advanceTime(2 * 3_600_000);
  await log.stream("a").decide(counter, () => ["after the session has expired"], { ack: await queue.claim() });
  assert.equal((await queue.get()).acknowledged, 1);
});

test("a projection that hangs gives up its lock", async () => {
  await using cluster = await startCluster({ replicas: 1 });
  const [log, query, model] = [cluster.client(), { tags: ["a"] }, new MemoryModel()];
  const options = { consumer: "report", until: "tail" } as const;
  await log.append("", query);
  // The first batch settles only when a second process has had the lock.
  const apply = (batch: Batch) => (batch.previous ? model.apply(batch) : log.project(query, model, options).then(() => false));
  await log.project(query, { position: () => model.position(), apply }, { ...options, handlerTimeout: 100 });
  assert.deepEqual(model.indexes, [1]);
});

test("a table watch resumes after an index", async () => {
  await using cluster = await startCluster({ replicas: 1 });
  const table = cluster.client().table("t");
  const after = await table.put("a", "");
  await table.put("b", "");
  let stored = "";
  for await (const { reset, rows, through, position } of table.watch({ after })) {
    assert.deepEqual([reset, rows.map(({ key }) => key), through], [false, ["b"], 2]);
    stored = position;
    break;
  }
  await table.put("c", "");
  for await (const { reset, rows, through } of table.watch({ position: stored })) {
    assert.deepEqual([reset, rows.map(({ key }) => key), through], [false, ["c"], 3]);
    break;
  }
});
