// Subscriptions and role watches, as far as they are particular to JavaScript.
import assert from "node:assert/strict";
import { symlink, unlink } from "node:fs/promises";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "@synod/client";
import { type Cluster, startCluster } from "@synod/client/testing";
import { eventually, retainEntries, texts, unchecked } from "./support.js";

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

test("a wait that lost a race keeps its entry, and a second wait says what to use instead", async () => {
  await using subscription = await log.subscribe("now");
  const lost = subscription.next();
  await Promise.race([lost, sleep(10)]);
  await assert.rejects(subscription.next(), { name: "TypeError", message: /next\({ timeout }\).*Promise.race/ });
  await assert.rejects(subscription.next(unchecked({ timeot: 1 })), /"timeot"/);
  await log.appendMany(["a", "b"]);
  assert.deepEqual([(await lost).value?.text, (await subscription.next()).value?.text], ["a", "b"]);
});

test("caughtUp becomes true with the last entry of the backlog", async () => {
  const { firstIndex } = await log.append("first");
  for (let page = 0; page < 3; page += 1) await log.append(Buffer.alloc(300_000));
  await using subscription = await log.subscribe(firstIndex);
  let count = 0;
  for (; !subscription.caughtUp; count += 1) await subscription.next({ timeout: 10_000 });
  assert.equal(count, 4);
  const bounded = await log.subscribe(firstIndex, { until: "tail" });
  assert.deepEqual([(await texts(bounded)).length, bounded.caughtUp], [4, true]);
});

test("break and close end a subscription without an error, and its signal ends it with the reason", async () => {
  await log.appendMany(["a", "b"]);
  const left = await log.subscribe();
  for await (const _ of left) break;
  assert.equal((await left.next()).done, true);

  const closed = await log.subscribe("now");
  const pending = closed.next();
  await closed.close();
  assert.equal((await pending).done, true);

  const reason = new Error("enough");
  const controller = new AbortController();
  const aborted = await log.subscribe("first", { signal: controller.signal });
  controller.abort(reason);
  await assert.rejects(aborted.next(), reason);
  await aborted.close();
  await assert.rejects(aborted.next(), reason);
  await assert.rejects(log.subscribe("now", { signal: controller.signal }), reason);
  await assert.rejects(log.watchRole({ signal: controller.signal }).next(), reason);
});

test("while the member is down, giveUpAfter ends a subscription, and a slow role watcher sees no stale leadership", async () => {
  await using roles = log.watchRole();
  await using witness = log.watchRole();
  await eventually(async () => (await witness.next()).value?.leads);
  const impatient = await log.subscribe("now", { giveUpAfter: 200 });
  await cluster.kill(0);
  await assert.rejects(impatient.next(), { reason: "TRANSPORT" });
  await assert.rejects(log.subscribe("now", { timeout: 200 }), { reason: "TRANSPORT" });
  assert.equal((await roles.next()).value?.leads, false);
  await cluster.start(0);
  await eventually(async () => (await roles.next()).value?.leads);
});

test("a start at a later time drops earlier entries", async () => {
  const time = new Date(Date.now() + 500);
  await using subscription = await log.subscribe({ time });
  const { firstIndex } = await log.append("early");
  await sleep(time.getTime() + 10 - Date.now());
  await log.append("late");
  let expected: number | undefined;
  for await (const entry of log.read(firstIndex)) if ((entry.time as Date) >= time) expected ??= entry.index;
  assert.equal((await subscription.next({ timeout: 10_000 })).value?.index, expected);
});

test("a start at a time does not skip entries that were trimmed during a disconnect", async () => {
  await using own = await startCluster({ replicas: 1 });
  await using writer = new Client({ socket: own.sockets[0] });
  await retainEntries(own, 1);
  // The reader's socket is a link, so that it can be unreachable while the member runs.
  const link = join(own.directory, "link");
  const connect = () => symlink(own.sockets[0] as string, link);
  await connect();
  await using reader = new Client({ socket: link });
  await using subscription = await reader.subscribe({ time: new Date() });
  await unlink(link);
  await own.kill(0);
  await own.start(0);
  await eventually(async () => {
    await writer.checkpoints.save((await writer.append("a")).lastIndex, "");
    return (await writer.bounds()).firstIndex > 1;
  });
  await connect();
  await assert.rejects(subscription.next({ timeout: 30_000 }), { reason: "COMPACTED" });
});
