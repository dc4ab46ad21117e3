// Model-based test: random sequences of valid and invalid calls, cancellations, overwritten arguments, closes, member faults and
// restores. The model is the expected log. It has a fixed seed; SYNOD_MISUSE_RUNS=500 runs that many sequences from a fresh seed,
// and SYNOD_MISUSE_SEED repeats one.
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, type Entry, NotAppendedError, OutcomeUnknownError, type Subscription, SynodError } from "@synod/client";
import { Replica, ResultUnknownError, type StateMachine } from "@synod/client/machine";
import { type Cluster, startCluster } from "@synod/client/testing";
import * as fc from "fast-check";
import { texts, unchecked } from "./support.js";

const { SYNOD_MISUSE_RUNS: RUNS, SYNOD_MISUSE_SEED: SEED } = process.env;
const CANCELLED = new Error("cancelled");

/** Its state is the log itself. */
class History implements StateMachine {
  texts: string[] = [];

  apply({ text }: Entry): string {
    this.texts.push(text);
    return text;
  }

  snapshot(): string {
    return JSON.stringify(this.texts);
  }

  restore(state: Buffer): void {
    this.texts = JSON.parse(state.toString());
  }
}

/** An append that is not in the model yet. Its outcome is its first index, or what is known without one. */
interface PendingAppend {
  texts: string[];
  isOrdered: boolean;
  outcome: Promise<number | "absent" | "unknown">;
}

interface Model {
  log: string[];
  pending: PendingAppend[];
}

/** What the application holds. `next` is the index that a subscription must deliver next. */
interface Application {
  cluster: Cluster;
  log: Client;
  replica: Replica<History>;
  subscriptions: { subscription: Subscription; next: number }[];
}

let counter = 0;
const uniqueText = (): string => `é${++counter}`;

async function open(cluster: Cluster, logId?: string): Promise<Application> {
  const log = new Client({ socket: cluster.sockets[0], logId, timeout: 60_000 });
  return { cluster, log, replica: await Replica.start(log, new History(), { checkpointEvery: 10 }), subscriptions: [] };
}

function track(model: Model, texts: string[], outcome: PendingAppend["outcome"], isOrdered = true): void {
  // `verify` reports a rejection.
  outcome.catch(() => undefined);
  model.pending.push({ texts, isOrdered, outcome });
}

/** A plain append. When it is acknowledged, every earlier one of the session is decided, also if it was cancelled. */
function appendBarrier(model: Model, { log }: Application): void {
  const text = uniqueText();
  track(
    model,
    [text],
    log.append(text).then(({ firstIndex }) => firstIndex),
  );
}

/** Compares the log with the pending appends, and moves them into the model. */
async function verify(model: Model, log: Client): Promise<void> {
  const pending = model.pending.splice(0);
  const outcomes = await Promise.all(pending.map(({ outcome }) => outcome));
  const actual = await texts(log.read());
  const expected = [...model.log];
  let previous = 0;
  for (const [position, { texts, isOrdered }] of pending.entries()) {
    const outcome = outcomes[position];
    const index = outcome === "unknown" ? actual.indexOf(texts[0] as string) + 1 : outcome;
    if (typeof index !== "number" || index === 0) continue;
    for (const [offset, text] of texts.entries()) {
      assert.equal(expected[index + offset - 1], undefined, `two entries at index ${index + offset}`);
      expected[index + offset - 1] = text;
    }
    if (!isOrdered) continue;
    assert.ok(index > previous, `${texts} is before an earlier append`);
    previous = index;
  }
  assert.deepEqual(actual, expected);
  model.log = expected;
}

async function settle(model: Model, app: Application): Promise<void> {
  appendBarrier(model, app);
  await verify(model, app.log);
  assert.deepEqual(await app.replica.query(({ texts }) => [...texts]), model.log);
}

/** Options that end a request early, or none. */
const interruption = fc.oneof(
  { weight: 3, arbitrary: fc.constant(undefined) },
  { weight: 2, arbitrary: fc.record({ by: fc.constantFrom("signal", "timeout"), after: fc.integer({ min: 0, max: 8 }) }) },
);
type Interruption = typeof interruption extends fc.Arbitrary<infer T> ? T : never;

function optionsFor(interruption: Interruption): { signal?: AbortSignal; timeout?: number } {
  if (!interruption) return {};
  if (interruption.by === "timeout") return { timeout: interruption.after + 0.5 };
  const controller = new AbortController();
  const abort = (): void => controller.abort(CANCELLED);
  if (interruption.after === 0) queueMicrotask(abort);
  else setTimeout(abort, interruption.after);
  return { signal: controller.signal };
}

/** Rethrows an error that the interruption does not explain. */
function expectInterrupted(interruption: Interruption, error: unknown): void {
  if (!interruption || !(interruption.by === "signal" ? error === CANCELLED : error instanceof SynodError)) throw error;
}

/** A value that is neither an index, a duration, a payload, a signal nor a set of options. */
const junk = fc.oneof(
  fc.constantFrom(
    null,
    true,
    Number.NaN,
    Infinity,
    2 ** 53,
    1n,
    "\ud800",
    Symbol("junk"),
    new Map(),
    new Uint16Array(1),
    () => 1,
  ),
  fc.double({ max: -Number.MIN_VALUE }),
  fc.array(fc.integer(), { minLength: 1 }),
  fc.record({ minted_at: fc.nat() }),
);

const INVALID_CALLS: ((app: Application, junk: never) => Promise<unknown>)[] = [
  ({ log }, junk) => log.append(junk),
  ({ log }, junk) => log.append("x", junk),
  ({ log }, junk) => log.append("x", { condition: { failIf: "all", after: junk } }),
  ({ log }, junk) => log.append("x", { fence: junk }),
  ({ log }, junk) => log.append("x", { timeout: junk }),
  ({ log }, junk) => log.append("x", { signal: junk }),
  ({ log }, junk) => log.append("x", { key: junk }),
  ({ log }, junk) => log.append("x", { key: "k", mintedAt: junk }),
  ({ log }, junk) => log.append({ payload: "x", headers: { a: junk } }),
  ({ log }, junk) => log.appendMany(["x", junk]),
  ({ log }, junk) => log.subscribe(junk),
  ({ log }, junk) => log.subscribe(1, { until: junk }),
  ({ log }, junk) => log.tail({ consistency: junk }),
  ({ log }, junk) => log.consumers.register(junk),
  ({ log }, junk) => log.checkpoints.save(1, junk),
  ({ log }, junk) => Replica.start(log, junk),
  ({ replica }, junk) => replica.propose(junk),
  ({ replica }, junk) => replica.propose("x", junk),
  ({ replica }, junk) => replica.query(() => 0, { timeout: junk }),
  ({ log, subscriptions }, junk) => subscriptions[0]?.subscription.next(junk) ?? log.status(junk),
];

const REJECTED_APPENDS: Record<string, (log: Client) => Promise<unknown>> = {
  BEYOND_TAIL: (log) => log.append("x", { condition: { failIf: "all", after: 2 ** 50 } }),
  "TOO_LARGE/ENTRY": (log) => log.append(Buffer.alloc((1 << 20) + 1)),
  "TOO_LARGE/REQUEST": (log) => log.appendMany(Array(5_000).fill("")),
  "INVALID/ENTRY": (log) => log.appendMany([]),
  INVALID: (log) => log.append({ payload: "x", headers: { "no name": "x" } }),
};

/** How often each command has run. */
const executions = new Map<string, number>();

function command<T>(
  name: string,
  weight: number,
  args: fc.Arbitrary<T>,
  run: (model: Model, app: Application, args: T) => unknown,
): fc.Arbitrary<fc.AsyncCommand<Model, Application>>[] {
  executions.set(name, 0);
  const arbitrary = args.map((args) => ({
    check: () => true,
    async run(model: Model, app: Application) {
      executions.set(name, (executions.get(name) ?? 0) + 1);
      await run(model, app, args);
    },
    toString: () => `${name}(${fc.stringify(args)})`,
  }));
  return Array(weight).fill(arbitrary);
}

const none = fc.constant(undefined);

const appendCommands = [
  command("append", 30, fc.tuple(fc.integer({ min: 1, max: 3 }), interruption), (model, { log }, [count, interruption]) => {
    const texts = Array.from({ length: count }, uniqueText);
    const buffers = texts.map((text) => Buffer.from(text));
    const options = optionsFor(interruption);
    const outcome = log.appendMany(buffers, options).then(
      ({ firstIndex }) => firstIndex,
      (error: unknown) => {
        expectInterrupted(interruption, error);
        assert.ok(error === CANCELLED || error instanceof NotAppendedError || error instanceof OutcomeUnknownError);
        return error instanceof NotAppendedError ? "absent" : "unknown";
      },
    );
    for (const buffer of buffers.splice(0)) buffer.fill("#");
    Object.assign(options, { condition: { failIf: "all", after: 0 } });
    track(model, texts, outcome);
  }),
  command("appendWithKey", 8, interruption, (model, { log }, interruption) => {
    const text = uniqueText();
    const key = Buffer.from(text);
    const first = log.append(text, { key, ...optionsFor(interruption) }).catch((error) => expectInterrupted(interruption, error));
    key.fill("#");
    const outcome = Promise.all([first, log.append(text, { key: text })]).then(([first, { firstIndex }]) => {
      assert.equal(first?.firstIndex ?? firstIndex, firstIndex);
      return firstIndex;
    });
    track(model, [text], outcome, false);
  }),
  command("propose", 8, none, (model, { replica }) => {
    const text = uniqueText();
    const outcome = replica.propose(text).then(
      (result) => assert.equal(result, text),
      (error: unknown) => assert.ok(error instanceof ResultUnknownError && error.reason === "CLOSED", error as Error),
    );
    track(
      model,
      [text],
      outcome.then(() => "unknown"),
    );
  }),
  command("rejectedAppend", 8, fc.constantFrom(...Object.entries(REJECTED_APPENDS)), (model, { log }, [kind, append]) => {
    const [reason, resource = "UNSPECIFIED"] = kind.split("/");
    track(
      model,
      [],
      assert.rejects(append(log), { reason, resource }).then(() => "absent"),
    );
  }),
  command("invalidCall", 20, fc.tuple(fc.constantFrom(...INVALID_CALLS), junk), async (_, app, [call, junk]) => {
    await assert.rejects(call(app, unchecked(junk)), (error) => error instanceof TypeError || error instanceof RangeError);
  }),
  command("yield", 8, fc.nat(5), (_, __, delay) => sleep(delay)),
];

const readCommands = [
  command("read", 4, fc.tuple(fc.nat(), fc.nat(20), fc.boolean()), async (model, app, [position, limit, reverse]) => {
    await settle(model, app);
    // It may be beyond the end of the log.
    const from = Math.max(1, model.log.length + 3 - (position % 20));
    const expected = reverse ? model.log.slice(0, from).reverse() : model.log.slice(from - 1);
    assert.deepEqual(await texts(app.log.read(from, { limit, reverse })), expected.slice(0, limit));
  }),
  command("interruptedRequests", 4, interruption, async (_, { log, replica }, interruption) => {
    const options = optionsFor(interruption);
    const requests = [
      log.tail(options),
      log.checkpoints.fetch(undefined, options).then((checkpoint) => checkpoint.bytes()),
      log.subscribe("now", options).then((subscription) => subscription.close()),
      replica.query(() => 0, options),
    ];
    await Promise.all(requests.map((request) => request.catch((error: unknown) => expectInterrupted(interruption, error))));
  }),
  command("subscribe", 6, none, async (model, app) => {
    await settle(model, app);
    app.subscriptions.push({ subscription: await app.log.subscribe("now"), next: model.log.length + 1 });
  }),
  command("interruptedNext", 10, fc.nat(8), async (model, { subscriptions }, after) => {
    const interruption = { by: after % 2 ? "timeout" : "signal", after } as const;
    for (const reader of subscriptions) {
      const next = await reader.subscription
        .next(optionsFor(interruption))
        .catch((error) => expectInterrupted(interruption, error));
      if (!next) continue;
      assert.equal(next.value?.index, reader.next);
      assert.equal(next.value.text, model.log[reader.next - 1] ?? next.value.text);
      reader.next += 1;
    }
  }),
  command("closeSubscription", 2, none, async (_, { subscriptions }) => {
    const subscription = subscriptions.shift()?.subscription;
    await Promise.all([subscription?.close(), subscription?.close()]);
    assert.equal((await subscription?.next())?.value, undefined);
  }),
];

/** Checks that nothing works any more, and that the failed calls append nothing (by the next `verify`). */
async function expectUnusable({ log, replica, subscriptions }: Application, reason: string): Promise<void> {
  await assert.rejects(replica.done, { reason });
  const calls = [log.append("x"), log.append("x", { key: "x" }), log.tail(), log.subscribe(), replica.propose("x")];
  const others = [replica.query(() => 0, { local: true }), ...subscriptions.map(({ subscription }) => texts(subscription))];
  await Promise.all([...calls, ...others].map((call) => assert.rejects(call, { reason })));
}

const faultCommands = [
  command("closeAndReopen", 3, none, async (model, app) => {
    const logId = await app.log.logId();
    appendBarrier(model, app);
    await Promise.all([app.log.close(), app.log.close()]);
    await expectUnusable(app, "CLOSED");
    Object.assign(app, await open(app.cluster, logId));
    await verify(model, app.log);
  }),
  command("restartMember", 1, fc.nat(2), async (_, { cluster }, member) => {
    await cluster.kill(member);
    await cluster.start(member);
  }),
  command("pauseMember", 2, fc.nat(2), async (model, app, member) => {
    await app.cluster.pause(member);
    appendBarrier(model, app);
    await app.cluster.resume(member);
  }),
  command("restore", 1, none, async (model, app) => {
    await settle(model, app);
    await app.cluster.backup();
    await app.log.append("undone");
    await app.cluster.restore();
    await expectUnusable(app, "OTHER_LOG");
    await app.log.close();
    Object.assign(app, await open(app.cluster));
  }),
];

async function runSequence(cluster: Cluster, commands: Iterable<fc.AsyncCommand<Model, Application>>): Promise<void> {
  const app = await open(cluster);
  try {
    const model: Model = { log: await texts(app.log.read()), pending: [] };
    await fc.asyncModelRun(() => ({ model, real: app }), commands);
    await settle(model, app);
    for (const { subscription, next } of app.subscriptions) {
      for (const text of model.log.slice(next - 1))
        assert.equal((await subscription.next({ timeout: 60_000 })).value?.text, text);
    }
  } finally {
    await app.log.close();
  }
}

test("valid calls behave as if the invalid ones had not been made", async (t) => {
  await using cluster = await startCluster();
  const seed = Number(SEED ?? (RUNS ? Date.now() : 1));
  const commands = fc.commands([...appendCommands, ...readCommands, ...faultCommands].flat(), { maxCommands: 60, size: "max" });
  // Without shrinking: a sequence leaves its entries in the log, and its timing cannot be repeated.
  const parameters = { seed, numRuns: Number(RUNS ?? 12), endOnFailure: true, unbiased: true };
  await fc.assert(
    fc.asyncProperty(commands, (sequence) => runSequence(cluster, sequence)),
    parameters,
  );
  t.diagnostic(`seed ${seed}: ${JSON.stringify(Object.fromEntries(executions))}`);
  if (!RUNS && !SEED) for (const [name, count] of executions) assert.ok(count > 0, `no sequence contains ${name}`);
});
