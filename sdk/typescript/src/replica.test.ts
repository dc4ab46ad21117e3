// A replica beside a scripted member, for sequences that a real one produces only by chance.
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { type TestContext, test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { Client } from "./client.js";
import type { Entry } from "./entry.js";
import { localError, transportError } from "./errors.js";
import { InvalidEntryError, Replica } from "./machine.js";
import { FAILURES, Link } from "./replica/link.js";
import { defaultRelease } from "./replica/release.js";
import { restoreState, Snapshot } from "./replica/snapshot.js";
import { Notifier, type Signals } from "./wait.js";
import type * as wire from "./wire/messages.js";

class Queue<T> {
  readonly items: T[] = [];
  readonly #changed = new Notifier();

  push(item: T): void {
    this.items.push(item);
    this.#changed.notify();
  }

  async next(signals: Signals = []): Promise<T> {
    if (this.items.length === 0) await this.#changed.wait(signals, 60_000);
    return this.items.shift() ?? assert.fail("nothing has arrived");
  }
}

class Sum {
  sum = 0;

  apply({ text }: Entry): void {
    if (text === "invalid") throw new InvalidEntryError("on purpose");
    this.sum += JSON.parse(text);
  }

  snapshot(): string {
    return String(this.sum);
  }

  restore(state: Buffer): void {
    this.sum = Number(state);
  }
}

interface ScriptedReport extends wire.ReportReplicaRequest {
  resolve(response: wire.ReportReplicaResponse): void;
  reject(error: unknown): void;
}

/** Starts a replica whose requests the test answers. The checkpoint at index 9 is damaged, and all others have a sum of 50. */
async function startScripted(t: TestContext) {
  const instructions = new Queue<wire.FollowMachineResponse>();
  const requests = new Queue<wire.FollowMachineRequest>();
  const reports = new Queue<ScriptedReport>();
  t.mock.method(Link.prototype, "follow", (request: wire.FollowMachineRequest) => {
    requests.push(request);
    return { next: (signals: Signals) => instructions.next(signals), cancel() {} };
  });
  t.mock.method(Link.prototype, "report", (report: object) => {
    return new Promise((resolve, reject) => reports.push({ ...report, resolve, reject }));
  });
  t.mock.method(Link.prototype, "download", async function* ({ index }: wire.Checkpoint) {
    yield Buffer.from("50");
    if (index === 9) throw localError("DAMAGED", "on purpose");
  });
  const log = new Client({ socket: "/nowhere" });
  t.after(() => log.close());
  instructions.push({ status: {} });
  const replica = await Replica.start(log, new Sum());
  await requests.next();
  const sum = (): Promise<number> => replica.query((machine) => machine.sum, { local: true, timeout: 50 });
  return { replica, instructions, requests, reports, sum };
}

function entry(index: number, text: string, invalid: number[] = []): wire.FollowMachineResponse {
  return { entries: { entries: [{ index, payload: Buffer.from(text) }], invalid, through: index } };
}

test("a skipped entry counts only after its report", async (t) => {
  const { replica, instructions, requests, reports, sum } = await startScripted(t);
  instructions.push(entry(1, "1"));
  instructions.push(entry(2, "invalid"));
  const report = await reports.next();
  await assert.rejects(sum(), { reason: "BEHIND" });
  report.reject(transportError("on purpose"));
  const { applied, started } = await requests.next();
  assert.deepEqual([report.skipped, applied, started], [[2], 1, true]);
  instructions.push(entry(2, "50", [2]));
  await setImmediate();
  assert.deepEqual([replica.applied, await sum(), reports.items], [2, 1, []]);
});

test("further skips are reported together", async (t) => {
  const { instructions, requests, reports } = await startScripted(t);
  const texts = ["invalid", "invalid", "invalid", "1"];
  const entries = texts.map((text, at) => ({ index: at + 1, payload: Buffer.from(text) }));
  instructions.push({ entries: { entries, through: 4 } });
  (await reports.next()).resolve({ skipThrough: 4 });
  const rest = await reports.next();
  rest.reject(transportError("on purpose"));
  const { applied, skipped } = await requests.next();
  assert.deepEqual([rest.skipped, skipped, applied], [[2, 3], [2, 3], 4]);
});

test("a failure is reported before the replica stops", async (t) => {
  const { replica, instructions, reports, sum } = await startScripted(t);
  instructions.push(entry(3, "no number"));
  const report = await reports.next();
  assert.deepEqual([report.failure, report.failedAt], [FAILURES.apply, 3]);
  await assert.rejects(sum(), { reason: "BEHIND" });
  report.reject(transportError("on purpose"));
  await assert.rejects(replica.done, { name: "MachineFailedError", index: 3 });
});

test("a damaged download is no fault of the machine, and queries wait for the next restore", async (t) => {
  const { replica, instructions, requests, reports, sum } = await startScripted(t);
  instructions.push({ id: 1, restore: { checkpoint: { index: 9 } } });
  const report = await reports.next();
  report.reject(transportError("on purpose"));
  assert.deepEqual([report.failure, (await requests.next()).applied], [FAILURES.transfer, null]);
  await assert.rejects(sum(), { reason: "BEHIND" });
  instructions.push({ id: 2, restore: { checkpoint: { index: 5 } } });
  (await reports.next()).resolve({});
  assert.deepEqual([await sum(), replica.applied], [50, 5]);
});

test("a second save is declined while the first runs, and a failed upload is reported", async (t) => {
  const { replica, instructions, reports } = await startScripted(t);
  const uploads = new Queue<(error: unknown) => void>();
  t.mock.method(Link.prototype, "upload", () => new Promise((_, reject) => uploads.push(reject)));
  for (const id of [1, 2]) instructions.push({ id, save: {} });
  const declined = await reports.next();
  declined.resolve({});
  (await uploads.next())(transportError("on purpose"));
  const failed = await reports.next();
  failed.reject(transportError("on purpose"));
  await setImmediate();
  assert.deepEqual([declined.id, declined.failure, failed.id, failed.failure], [2, FAILURES.transfer, 1, FAILURES.transfer]);
  assert.equal(replica.status, "catching_up");
});

test("a snapshot has the same bytes however it is cut, and is not changed by later commands", async () => {
  const text = `a${"\u{1F600}".repeat(400_000)}`;
  const bytes = Buffer.from(text);
  const wanted = createHash("sha256").update(bytes).digest();
  const states = [text, bytes, ["a", "", text.slice(1)]];
  const snapshots = states.map((state) => new Snapshot({ apply() {}, snapshot: () => state, restore() {} }, 0));
  bytes.fill(0);
  for (const snapshot of snapshots) assert.deepEqual(await snapshot.sha256(new AbortController().signal), wanted);
});

test("a machine that stops reading early cannot hide a damaged state", async () => {
  async function* damaged(): AsyncGenerator<Buffer> {
    yield Buffer.from("a");
    throw localError("DAMAGED", "on purpose");
  }
  async function restoreFrom(chunks: AsyncIterable<Buffer>): Promise<void> {
    for await (const _ of chunks) break;
  }
  await assert.rejects(restoreState({ apply() {}, snapshot: () => "", restoreFrom }, 1, damaged()), { reason: "DAMAGED" });
});

test("the default release changes with the machine's code, but not with its state", () => {
  class Changed extends Sum {
    override apply(): void {}
  }
  delete process.env["SYNOD_RELEASE"];
  const release = defaultRelease(new Sum());
  assert.match(release, /^[0-9a-f]{12}$/);
  assert.equal(defaultRelease(Object.assign(new Sum(), { sum: 7 })), release);
  assert.notEqual(defaultRelease(new Changed()), release);
  process.env["SYNOD_RELEASE"] = "v7";
  assert.equal(defaultRelease(new Sum()), "v7");
});
