// Random runs of the session's appends against a model of the log: attempts fail in every way, streams break, sessions expire,
// callers give up. Each seed is one run; what must hold is checked at its end.
import assert from "node:assert/strict";
import { test } from "node:test";
import { SynodError } from "../errors.js";
import { type Attempt, type Completion, failure as completion, GRACE, toAppendError } from "./job.js";
import { type Outgoing, Session } from "./session.js";

const SEEDS = Number(process.env["SEEDS"] ?? 3_000);
const CALLS = 40;
/** An entry above the model's size limit. */
const OVERSIZED = "oversized";

/** Numbers that look random, the same for each seed (mulberry32). */
function random(seed: number): (below: number) => number {
  let state = seed;
  return (below) => {
    state = (state + 0x6d2b79f5) | 0;
    let mixed = Math.imul(state ^ (state >>> 15), 1 | state);
    mixed = (mixed + Math.imul(mixed ^ (mixed >>> 7), 61 | mixed)) ^ mixed;
    return ((mixed ^ (mixed >>> 14)) >>> 0) % below;
  };
}

/** What a log does with numbered requests: each number once, in order, and a retry gets the first response. */
class Log {
  readonly entries: string[] = [];
  #session = 0;
  #responses = new Map<number, { content: string; attempt: Attempt }>();

  open(): number {
    this.#session += 1;
    this.#responses = new Map();
    return this.#session;
  }

  /** A recovery has lost everything after the first entries. */
  recover(kept: number): void {
    this.entries.length = kept;
    for (const sequence of [...this.#responses.keys()]) if (sequence > kept) this.#responses.delete(sequence);
  }

  take({ request }: Outgoing): Attempt {
    const { session, sequence } = request.session as { session: number; sequence: number };
    if (session !== this.#session) return { failed: failure("FORGOTTEN", "UNKNOWN", "SESSION") };
    const isFiller = request.conditions !== undefined;
    const content = isFiller ? "filler" : String(request.entries?.map(({ payload }) => payload));
    const before = this.#responses.get(sequence);
    if (before) return before.content === content ? before.attempt : { failed: failure("CONFLICT", "NOT_APPENDED", "KEY") };
    const next = this.#responses.size + 1;
    if (sequence !== next) {
      const { reason, message, outcome, code } = failure("SEQUENCE_GAP", "NOT_APPENDED");
      const metadata = { expected_sequence: String(next) };
      return { failed: new SynodError({ reason, message, outcome, code, metadata }) };
    }
    if (content.includes(OVERSIZED)) return { failed: failure("TOO_LARGE", "NOT_APPENDED", "ENTRY") };
    const firstIndex = this.entries.length + 1;
    if (!isFiller) this.entries.push(...content.split(","));
    const lastIndex = this.entries.length;
    const attempt = isFiller
      ? { failed: failure("BEYOND_TAIL", "NOT_APPENDED") }
      : { appended: { firstIndex, lastIndex, duplicate: false } };
    this.#responses.set(sequence, { content, attempt });
    return attempt;
  }
}

function failure(
  reason: SynodError["reason"],
  outcome: "UNKNOWN" | "NOT_APPENDED",
  resource?: SynodError["resource"],
): SynodError {
  return new SynodError({ reason, resource, message: reason, outcome, code: reason.endsWith("TOO_LARGE") ? 8 : 14 });
}

/** One run; returns the outcomes, and the log. */
function run(seed: number): { completions: Map<string, Completion>; log: Log; cancelled: Set<string> } {
  const [below, client, log] = [random(seed), new Session(), new Log()];
  const completions = new Map<string, Completion>();
  const cancelled = new Set<string>();
  /** Requests in flight; responses come back in the order of the stream. */
  let stream: Outgoing[] = [];
  const jobs: Array<{ name: string; isCancelled: boolean }> = [];
  let now = 0;
  const isHealthy = (): boolean => jobs.length >= CALLS && now > 5_000;
  for (let step = 0; step < 4_000 && (jobs.length < CALLS || client.hasWork); step += 1) {
    now += below(20);
    const timeout = 20 + below(3_000);
    for (let burst = below(3) === 0 ? 1 + below(3) : 0; burst > 0 && jobs.length < CALLS; burst -= 1) {
      const name = `call ${jobs.length}`;
      const job = {
        name,
        request: { entries: [{ payload: Buffer.from(name) }] },
        deadline: now + timeout + below(70),
        size: 1,
        isCancelled: false,
        complete: (completion: Completion) => {
          assert.ok(!completions.has(name), `seed ${seed}: ${name} ended twice`);
          completions.set(name, completion);
        },
      };
      jobs.push(job);
      client.push(job);
    }
    if (client.needsOpening) client.onOpen(log.open());
    for (let sent = client.take(now); sent; sent = below(4) ? client.take(now) : undefined) stream.push(sent);
    const fault = isHealthy() ? 99 : below(60);
    if (fault === 0) {
      // The stream breaks: the member has taken some of what is in flight.
      for (const sent of stream.splice(0, below(stream.length + 1))) log.take(sent);
      stream = [];
      client.onDisconnect(failure("TRANSPORT", "UNKNOWN"));
    } else if (fault === 1) {
      log.open();
    } else if (fault === 2) {
      const job = jobs[below(Math.max(jobs.length, 1))];
      if (job && !completions.has(job.name)) {
        job.isCancelled = true;
        cancelled.add(job.name);
      }
    }
    const next = below(2) ? stream.shift() : undefined;
    if (next) {
      const kind = isHealthy() ? 99 : below(20);
      let attempt: Attempt;
      if (kind === 0) attempt = { failed: failure("NO_LEADER", "NOT_APPENDED") };
      else if (kind === 1) attempt = { failed: failure("TOO_LARGE", "NOT_APPENDED", "ENTRY") };
      else attempt = log.take(next);
      if (kind === 2) attempt = { failed: failure("OUTCOME_UNKNOWN", "UNKNOWN") };
      client.onResponse(next.sequence, attempt, now);
    }
    if (client.nextDeadline <= now) client.expire(now);
  }
  client.expire(now + GRACE + 10_000);
  // Whatever happened before: once nothing fails any more, a call is appended.
  let last: Completion | undefined;
  const entries = [{ payload: Buffer.from("last") }];
  client.push({
    request: { entries },
    deadline: Infinity,
    size: 1,
    isCancelled: false,
    complete: (completion) => (last = completion),
  });
  for (let turn = 0; turn < 20 && !last; turn += 1) {
    if (client.needsOpening) client.onOpen(log.open());
    for (const sent of stream.splice(0)) client.onResponse(sent.sequence, log.take(sent), now);
    for (let sent = client.take(now); sent; sent = client.take(now)) stream.push(sent);
  }
  assert.ok(last && "appended" in last, `seed ${seed}: the last call is not appended`);
  return { completions, log, cancelled };
}

test(`${SEEDS} random runs of the session's appends`, () => {
  const seen = { appended: 0, notAppended: 0, unknown: 0 };
  for (let seed = 1; seed <= SEEDS; seed += 1) {
    const { completions, log, cancelled } = run(seed);
    const at = new Map(log.entries.map((name, index) => [name, index + 1]));
    assert.equal(at.size, log.entries.length, `seed ${seed}: an entry is in the log twice`);
    let last = 0;
    for (let call = 0; call < CALLS; call += 1) {
      const name = `call ${call}`;
      const completion = completions.get(name);
      assert.ok(completion || cancelled.has(name), `seed ${seed}: ${name} has no response`);
      if (completion && "appended" in completion) {
        assert.equal(at.get(name), completion.appended.firstIndex, `seed ${seed}: ${name} is not where it was said to be`);
        assert.ok(completion.appended.firstIndex > last, `seed ${seed}: ${name} is in the log before an earlier call`);
        last = completion.appended.firstIndex;
      } else if (completion && completion.kind !== "unknown") {
        assert.ok(!at.has(name), `seed ${seed}: ${name} was rejected, and is in the log`);
        assert.notEqual(completion.error.reason, "CONFLICT", `seed ${seed}: ${name} got the number of another call`);
      }
      if (completion) seen["appended" in completion ? "appended" : completion.kind] += 1;
    }
  }
  // Runs that never end in one of these ways would show nothing of it.
  for (const kind of ["appended", "notAppended", "unknown"] as const) assert.ok(seen[kind] > SEEDS, `${kind}: ${seen[kind]}`);
});

// docs: operate/recover.md
test("a log that lost its last entries gets a new session", () => {
  const [client, log] = [new Session(), new Log()];
  const append = (name: string): Completion | undefined => {
    let completion: Completion | undefined;
    const request = { entries: [{ payload: Buffer.from(name) }] };
    client.push({ request, deadline: Infinity, size: 1, isCancelled: false, complete: (last) => (completion = last) });
    for (let turn = 0; turn < 10 && !completion; turn += 1) {
      if (client.needsOpening) client.onOpen(log.open());
      const sent = client.take(0);
      if (sent) client.onResponse(sent.sequence, log.take(sent), 0);
    }
    return completion;
  };
  for (const name of ["a", "b", "c"]) append(name);
  log.recover(1);
  assert.deepEqual(append("d"), { appended: { firstIndex: 2, lastIndex: 2, duplicate: false } });
});

test("a sequence gap that arrives after the response to the overtaken request keeps the session", () => {
  const [client, log] = [new Session(), new Log()];
  client.onOpen(log.open());
  const [first, second] = ["a", "b"].map((name) => {
    client.push({
      request: { entries: [{ payload: Buffer.from(name) }] },
      deadline: Infinity,
      size: 1,
      isCancelled: false,
      complete() {},
    });
    return client.take(0);
  }) as [Outgoing, Outgoing];
  const gap = log.take(second);
  client.onResponse(1, log.take(first), 0);
  client.onResponse(2, gap, 0);
  assert.equal(client.take(0)?.sequence, 2);
});

/** Queues appends. The result gets each one's index or reason. */
function pushAll(client: Session, deadlines: Record<string, number>): Record<string, number | string> {
  const outcomes: Record<string, number | string> = {};
  for (const [name, deadline] of Object.entries(deadlines)) {
    const complete = (completion: Completion): void => {
      outcomes[name] = "appended" in completion ? completion.appended.firstIndex : completion.error.reason;
    };
    client.push({
      request: { entries: [{ payload: Buffer.from(name) }] },
      deadline,
      size: 1,
      isCancelled: false,
      complete,
    });
  }
  return outcomes;
}

function finish(client: Session, log: Log): void {
  for (let turn = 0; turn < 20; turn += 1) {
    const stream: Outgoing[] = [];
    for (let sent = client.take(0); sent; sent = client.take(0)) stream.push(sent);
    for (const sent of stream) client.onResponse(sent.sequence, log.take(sent), 0);
  }
}

test("a rejected append fails alone", () => {
  const [client, log] = [new Session(), new Log()];
  client.onOpen(log.open());
  const outcomes = pushAll(client, { a: 100, [OVERSIZED]: 100, b: 100, c: 900, d: 900 });
  finish(client, log);
  assert.deepEqual(outcomes, { a: 1, [OVERSIZED]: "TOO_LARGE", b: 2, c: 3, d: 4 });
});

test("a timeout does not report the rejection of another append", () => {
  const client = new Session();
  client.onOpen(new Log().open());
  const outcomes = pushAll(client, { a: 100, b: 900 });
  assert.deepEqual([client.take(0)?.sequence, client.take(0)?.sequence], [1, 2]);
  client.onResponse(1, { failed: failure("NO_LEADER", "NOT_APPENDED") }, 0);
  client.onResponse(2, { failed: failure("TOO_LARGE", "NOT_APPENDED", "ENTRY") }, 0);
  client.expire(200);
  assert.deepEqual(outcomes, { a: "NO_LEADER", b: "TOO_LARGE" });
});

test("an error states one outcome", () => {
  const unknown = new SynodError({ reason: "OUTCOME_UNKNOWN", message: "retry with the session" });
  const [sent, unsent] = [completion(unknown, true), completion(unknown, false)];
  assert.ok("kind" in sent && "kind" in unsent);
  assert.match(toAppendError(sent).message, /^it may have been appended.*idempotency key$/);
  assert.match(toAppendError(unsent).message, /^not appended: the log did not respond/);
});
