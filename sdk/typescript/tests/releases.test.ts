// Replicas of different releases on real members: their input, their comparisons, their snapshots and their status.
import assert from "node:assert/strict";
import { join } from "node:path";
import { Readable } from "node:stream";
import { test } from "node:test";
import { Entry } from "@synod/client";
import {
  InvalidEntryError,
  Replica,
  type ReplicaOptions,
  type ReplicaStatus,
  type StateMachine,
  type StreamingStateMachine,
} from "@synod/client/machine";
import { type Cluster, startCluster } from "@synod/client/testing";
import { Store } from "../examples/store.js";
import { captureWarnings, eventually, run } from "./support.js";

/** What makes an account another release. */
interface Quirks {
  /** Taken from every amount. */
  fee?: number;
  /** An amount that it takes for invalid. */
  skips?: string;
  /** Put before a snapshot. */
  writes?: string;
  /** Accepted before a snapshot. */
  reads?: string;
}

/** Adds up the amounts of its commands, and counts any other input as 1,000. */
class Account implements StateMachine {
  balance = 0;

  constructor(readonly quirks: Quirks = {}) {}

  apply({ text }: Entry): number {
    if (text === this.quirks.skips) throw new InvalidEntryError("on purpose");
    this.balance += Number(text || 1_000) - (this.quirks.fee ?? 0);
    return this.balance;
  }

  snapshot(): string {
    return `${this.quirks.writes ?? ""}${this.balance}`;
  }

  restore(state: Buffer): void {
    this.balance = JSON.parse(state.toString().replace(this.quirks.reads ?? "", ""));
  }

  digest(): string {
    return String(this.balance);
  }
}

const DEPOSIT = { type: "deposit" };
const BONUS = { type: "bonus" };
const WITH_BONUS = { query: { types: ["deposit", "bonus"] } };

async function start(cluster: Cluster, release: string, account = new Account(), options?: ReplicaOptions) {
  const defaults = { query: { types: ["deposit"] }, checkpointName: "account", release };
  const replica = await Replica.start(cluster.client(), account, { ...defaults, ...options });
  await replica.waitUntilCurrent({ timeout: 60_000 });
  return replica;
}

const balanceOf = (replica: Replica<Account>): Promise<number> => replica.query(({ balance }) => balance);

test("a machine gets only the tombstones that concern it", async () => {
  await using cluster = await startCluster({ replicas: 1 });
  await using replica = await start(cluster, "1", new Account(), { tombstones: ["customer"] });
  await replica.propose("1", { ...DEPOSIT, tags: ["user:1"] });
  const balances: number[] = [];
  for (const tag of ["order:1", "user:1", "customer:1"]) {
    const stream = cluster.client().stream(tag);
    await stream.append("");
    await stream.delete({ erase: true });
    balances.push(await balanceOf(replica));
  }
  assert.deepEqual(balances, [1, 1_001, 2_001]);
});

test("a replica that returns after a purge has the same state", async () => {
  await using cluster = await startCluster({ replicas: 1 });
  const [log, stored] = [cluster.client(), new Account()];
  await using running = await start(cluster, "1", new Account(), { checkpointEvery: 1 });
  const away = await start(cluster, "1", stored);
  await away.propose("1", DEPOSIT);
  await away.close();
  await log.stream("cart:1").append("");
  await log.stream("cart:1").delete();
  await running.propose("1", DEPOSIT);
  await eventually(() => running.checkpoint >= 4);
  await run(process.env["SYNOD"] ?? "synod", ["admin", "purge", "--data-dir", join(cluster.directory, "dev-0")]);
  await using back = await start(cluster, "1", stored, { position: { logId: await log.logId(), index: away.applied } });
  assert.deepEqual([await back.propose("1", DEPOSIT), await balanceOf(running)], [3, 3]);
});

test("a new command waits for the old release, and keeps its place", async () => {
  await using cluster = await startCluster({ replicas: 1 });
  const old = await start(cluster, "1");
  await using next = await start(cluster, "2", new Account(), WITH_BONUS);
  const refusal = { name: "NotAppendedError", reason: "UNAVAILABLE", resource: "MACHINE", message: /dev-0/ };
  await assert.rejects(next.propose("7", { ...BONUS, timeout: 1_000 }), refusal);

  const waiting = next.propose("50", BONUS);
  const abandoned = next.propose("7", { ...DEPOSIT, timeout: 100 });
  const later = next.propose("1", DEPOSIT);
  await assert.rejects(abandoned, { name: "NotAppendedError", reason: "DEADLINE" });
  await old.close();
  assert.deepEqual(await Promise.all([waiting, later]), [50, 51]);
});

test("a replica that skips what another has applied stops", async () => {
  await using cluster = await startCluster({ replicas: 1 });
  await using old = await start(cluster, "1", new Account({ skips: "50" }));
  await using next = await start(cluster, "2");
  await next.propose("50", DEPOSIT);
  await assert.rejects(old.done, { reason: "DIVERGED", metadata: { conflict: "1" } });
  assert.equal(await balanceOf(next), 50);
});

test("the example skips what is malformed, and fails on an unknown command", () => {
  const store = new Store();
  for (const text of ["hello", "null", '{"set": 1}']) assert.throws(() => store.apply(new Entry(1, text)), InvalidEntryError);
  assert.throws(() => store.apply(new Entry(1, '{"increment": "a"}')), { name: "Error", message: "unknown command: increment" });
});

test("a release with another digest stops, and cannot start again", async () => {
  await using cluster = await startCluster({ replicas: 1 });
  await using old = await start(cluster, "1");
  await using next = await start(cluster, "2", new Account({ fee: 1 }));
  await old.propose("50", DEPOSIT);
  await assert.rejects(next.done, { reason: "DIVERGED" });
  await assert.rejects(start(cluster, "2", new Account({ fee: 1 })), { reason: "DIVERGED" });
  assert.equal(await balanceOf(old), 50);
});

test("a release that cannot read its own snapshot does not start", async () => {
  await using cluster = await startCluster({ replicas: 1 });
  await using old = await start(cluster, "1");
  await old.propose("50", DEPOSIT);
  const failure = { name: "MachineFailedError", message: /failed in restore/ };
  await assert.rejects(start(cluster, "2", new Account({ writes: "#" })), failure);
  assert.equal(await balanceOf(old), 50);
});

test("a rollback restores an older checkpoint", async () => {
  await using cluster = await startCluster({ replicas: 1 });
  using warnings = captureWarnings();
  await (await start(cluster, "1")).close();
  const next = await start(cluster, "2", new Account({ writes: "#", reads: "#" }), { checkpointEvery: 1 });
  await next.propose("50", DEPOSIT);
  await eventually(() => next.checkpoint === 1);
  await next.close();
  await using old = await start(cluster, "1");
  assert.equal(await balanceOf(old), 50);
  assert.match(warnings.join(), /checkpoint at index 1 could not be restored/);
});

test("the status follows the member, and a failing listener does no harm", async () => {
  await using cluster = await startCluster({ replicas: 1 });
  using warnings = captureWarnings();
  const changes: ReplicaStatus[] = [];
  const onStatus = (status: ReplicaStatus): never => assert.fail(`change ${changes.push(status)}`);
  const replica = await start(cluster, "1", new Account(), { onStatus });
  await cluster.kill(0);
  await eventually(() => replica.status === "cut_off");
  await assert.rejects(replica.waitUntilCurrent({ timeout: 50 }), { reason: "DEADLINE" });
  await cluster.start(0);
  await replica.waitUntilCurrent({ timeout: 60_000 });
  await replica.close();
  assert.deepEqual(changes, ["current", "cut_off", "current"]);
  assert.match(warnings.join(), /a status listener failed: change 1/);
  await assert.rejects(replica.waitUntilCurrent(), { reason: "CLOSED" });
});

const MEBIBYTE = Buffer.alloc(1 << 20, "x");

/** What the instances of a Blob share with their test. */
interface Observed {
  /** A snapshot that is not empty waits for this. */
  gate: Promise<void>;
  /** The snapshots and scratch instances that were not closed. */
  open: number;
  scratches: number;
}

/** A state of generated bytes, whose size in mebibytes is the sum of its commands. */
class Blob implements StreamingStateMachine {
  size = 0;

  constructor(readonly observed: Observed) {}

  apply({ text }: Entry): number {
    this.size += Number(text);
    return this.size;
  }

  snapshot(): Readable {
    const { size, observed } = this;
    async function* chunks(): AsyncGenerator<Buffer> {
      if (size > 0) await observed.gate;
      for (let count = 0; count < size; count += 1) yield MEBIBYTE;
    }
    observed.open += 1;
    return Readable.from(chunks()).on("close", () => this.close());
  }

  async restoreFrom(chunks: AsyncIterable<Buffer>): Promise<void> {
    this.size = 0;
    for await (const chunk of chunks) this.size += chunk.length / MEBIBYTE.length;
  }

  digest(): string {
    return String(this.size);
  }

  scratch(): Blob {
    this.observed.open += 1;
    this.observed.scratches += 1;
    return new Blob(this.observed);
  }

  close(): void {
    this.observed.open -= 1;
  }
}

test("commands are applied while a snapshot streams", async () => {
  await using cluster = await startCluster({ replicas: 1 });
  let openGate = (): void => undefined;
  const gate = new Promise<void>((resolve) => {
    openGate = resolve;
  });
  const observed = { gate, open: 0, scratches: 0 };
  const first = await Replica.start(cluster.client(), new Blob(observed), { checkpointEvery: 1, release: "1" });
  // The first release has restored its own first checkpoint, so it needs no scratch instance.
  await eventually(() => observed.scratches === 0 && observed.open === 0);
  await first.propose("20");
  await eventually(() => observed.open === 1);
  assert.equal(await first.propose("0"), 20);
  openGate();
  await eventually(() => first.checkpoint > 0);
  await first.close();

  await using second = await Replica.start(cluster.client(), new Blob(observed), { release: "2" });
  assert.ok(second.startedFrom > 0);
  assert.equal(await second.propose("0"), 20);
  await eventually(() => observed.scratches === 1 && observed.open === 0);
});
