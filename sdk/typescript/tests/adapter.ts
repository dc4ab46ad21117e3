// The adapter of the conformance suite: a request on each line of standard input, a response on each line of standard output.
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import {
  type Checkpoint,
  Client,
  ConditionFailedError,
  type Consumer,
  type Entry,
  type EventStream,
  type HeldLock,
  type Job,
  type JobInfo,
  type LockInfo,
  type LocksWatch,
  type LockUpdate,
  type LockWatch,
  lastIndexIs,
  type NewEntry,
  NotAppendedError,
  OutcomeUnknownError,
  PermanentError,
  type QueueInfo,
  type QueueSet,
  type ReadModel,
  type Row,
  type ScheduleInfo,
  Snooze,
  type Start,
  type Subscription,
  SynodError,
  type TableUpdate,
  type TableWatch,
  versionIs,
} from "@synod/client";
import { AlreadyAppliedError, InvalidEntryError, MachineFailedError, Replica, ResultUnknownError } from "@synod/client/machine";
import { type TestStore, testStore } from "./adapter-machine.js";

// biome-ignore lint/suspicious/noExplicitAny: arguments reach the SDK unchecked, as they do from JavaScript
type Unchecked = any;

/** The arguments of a request, its client, and the options that every request takes. */
type Handler = (args: Record<string, Unchecked>, log: Client, options: Unchecked) => Promise<unknown>;

const claimSource = (log: Client, { name, queues, weights }: Record<string, Unchecked>): QueueSet =>
  name === undefined ? log.queueSet(queues ?? weights) : log.queue(name);

/** A worker whose handler does what the headers of its jobs say. */
class TestWorker {
  readonly state = { started: 0, finished: 0, max_running: 0, lost: 0 };
  readonly stop = new AbortController();
  readonly done: Promise<void>;

  constructor(
    readonly log: Client,
    { concurrency, ...args }: Record<string, Unchecked>,
  ) {
    this.done = claimSource(log, args).work((job) => this.#count(job), { concurrency, signal: this.stop.signal });
    // A later call reports the error.
    this.done.catch(() => undefined);
  }

  async #count(job: Job): Promise<void> {
    const { state } = this;
    state.started += 1;
    state.max_running = Math.max(state.max_running, state.started - state.finished);
    try {
      await this.#handle(job);
    } finally {
      state.finished += 1;
      state.lost += Number(job.signal.aborted);
    }
  }

  async #handle(job: Job): Promise<void> {
    const { "sleep-ms": delay = 0, "fail-until": failUntil = 0, permanent, result, unawaited } = job.entry.headers;
    await sleep(Number(delay), undefined, { signal: job.signal });
    if (job.attempt < Number(failUntil)) throw new Error(`attempt ${job.attempt} failed`);
    const { "snooze-ms": snooze, progress } = job.entry.headers;
    if (snooze) throw new Snooze(Number(snooze));
    if (progress) await this.log.append("", { tags: [progress], lease: job });
    if (permanent) throw new PermanentError(permanent);
    if (unawaited)
      this.log
        .stream(unawaited)
        .append("", { expected: 0, ack: job })
        .catch(() => undefined);
    if (result) await this.log.append(job.entry.payload, { tags: [result], ack: job });
  }
}

const CANCELLED = new Error("cancelled");
const defaultClient = new Client();
const clients = new Map<string | undefined, Client>([[undefined, defaultClient]]);
const events: string[] = [];
defaultClient.onConnection((event) => events.push(event));
const subscriptions: Subscription[] = [];
const replicas = new Map<string, { replica: Replica<TestStore>; changes: string[] }>();
let worker: TestWorker | undefined;
const jobs = new Map<string, Job>();
const locks = new Map<number, HeldLock>();
const watches = new Map<string, { feed: LockWatch | LocksWatch | TableWatch; format: (value: Unchecked) => object }>();

function existing<T>(value: T | undefined, what: string): T {
  if (value === undefined) throw new Error(`there is no such ${what}`);
  return value;
}

/** A payload as a mutable buffer. A value of another type is passed on as it is. */
function toBytes(value: Unchecked): Unchecked {
  if (typeof value === "string") return Buffer.from(value);
  if (typeof value?.base64 === "string") return Buffer.from(value.base64, "base64");
  return typeof value?.text === "string" ? Buffer.from(value.text) : value;
}

function toNewEntry(entry: Unchecked): NewEntry {
  const { headers, type, tags, delay_ms: delay } = entry ?? {};
  return headers || type || tags || delay ? { payload: toBytes(entry), headers, type, tags, delay } : toBytes(entry);
}

/** Overwrites every buffer, list and map in a value. */
function overwrite(value: Unchecked): void {
  if (Buffer.isBuffer(value)) {
    value.fill("#");
  } else if (typeof value === "object" && value !== null) {
    for (const key of Object.keys(value)) {
      overwrite(value[key]);
      value[key] = "overwritten";
    }
  }
}

function formatBytes(payload: Buffer): { text?: string; base64?: string } {
  const text = payload.toString();
  return Buffer.from(text).equals(payload) ? { text } : { base64: payload.toString("base64") };
}

const formatFields = ({ index, payload, headers, type, tags, grant, tombstone, redacted, time, dueTime }: Entry): object => ({
  index,
  tombstone,
  redacted,
  ...formatBytes(payload),
  headers: Object.keys(headers).length > 0 ? headers : undefined,
  type: type || undefined,
  tags: tags.length > 0 ? tags : undefined,
  grant: grant || undefined,
  time,
  due_ms: dueTime?.getTime(),
});
const formatEntry = (entry: Entry): object => ({
  ...formatFields(entry),
  order_tag: entry.tagOf("order"),
  order_id: entry.idOf("order"),
});
const formatQueue = ({ config, deadLetters, oldestIndex, ...state }: QueueInfo): object => ({
  ...state,
  dead_letters: deadLetters,
  oldest_index: oldestIndex,
  lease_ms: config.lease,
  max_attempts: config.maxAttempts,
  order_by: config.orderBy,
  job_timeout_ms: config.jobTimeout,
  max_leased: config.maxLeased,
  rate: config.rate,
  max_in_flight: config.maxInFlight,
  max_per_group: config.maxPerGroup,
  dead_letter_type: config.deadLetterType,
  dead_letter_ttl_ms: config.deadLetterTtl,
  expired_dead_letters: state.expiredDeadLetters,
  outcomes_from: state.outcomesFrom,
  record_limit: state.recordLimit,
  on_dead_letter: config.onDeadLetter,
  run_redacted: config.runRedacted,
});
const formatJob = ({ entry, startTime, nextTime, ...rest }: JobInfo): object => ({
  ...rest,
  entry: formatEntry(entry),
  start_ms: startTime?.getTime(),
  next_ms: nextTime?.getTime(),
});
const formatLock = ({ value, ttl, waiterIds, ...rest }: LockInfo): object => ({
  ...rest,
  value: value.toString(),
  ttl_ms: ttl,
  waiter_ids: waiterIds,
});
const formatRow = ({ key, value, version }: Row): object => ({ key, value: value.toString(), version });
const formatSchedule = ({ entry, timeZone, nextTime, lastIndex, ...rest }: ScheduleInfo): object => ({
  ...rest,
  text: entry.payload.toString(),
  time_zone: timeZone,
  skip_if_unfinished_in: rest.skipIfUnfinishedIn,
  next_ms: nextTime?.getTime(),
  last_index: lastIndex,
});
const formatConsumer = ({ name, index, lag, expiry }: Consumer): object => ({ name, index, lag, expiry_ms: expiry });
const formatCheckpoint = ({ index, size, sha256 }: Checkpoint): object => ({ index, size, sha256 });

/** The client, or the stream with this tag. */
const source = (log: Client, stream: string | undefined): Client | EventStream =>
  stream === undefined ? log : log.stream(stream);

function subscribe(
  { start, end, stream, query, retained_only, raw, require_leader }: Record<string, Unchecked>,
  log: Client,
  options: object,
): Promise<Subscription> {
  const position: Start = start?.time ? { time: new Date(start.time) } : (start?.index ?? start);
  const all = { ...options, query, retainedOnly: retained_only, raw, requireLeader: require_leader, until: end?.index ?? end };
  return source(log, stream).subscribe(position, all);
}

/** `count` entries, or fewer if the subscription ends. */
async function take(subscription: Subscription, count: number, options: object): Promise<object> {
  const entries: object[] = [];
  while (entries.length < count) {
    const { done, value } = await subscription.next(options);
    if (done) break;
    entries.push(formatEntry(value));
  }
  return { entries, caught_up: subscription.caughtUp, through: subscription.through };
}

const queueOptions = (args: Record<string, Unchecked>): object => ({
  lease: args["lease_ms"],
  backoff: args["backoff_ms"],
  maxBackoff: args["max_backoff_ms"],
  jobTimeout: args["job_timeout_ms"],
  maxAttempts: args["max_attempts"],
  maxInFlight: args["max_in_flight"],
  maxDeadLetters: args["max_dead_letters"],
  maxLeased: args["max_leased"],
  rate: args["rate"],
  maxPerGroup: args["max_per_group"],
  deadLetterType: args["dead_letter_type"],
  deadLetterTtl: args["dead_letter_ttl_ms"],
  after: args["after"],
  orderBy: args["order_by"],
  onDeadLetter: args["on_dead_letter"],
  runRedacted: args["run_redacted"],
});

/** The expected version, the lock and the leases of a write. */
const guards = ({ expected, lock, lease }: Record<string, Unchecked>): object => ({
  ...(expected !== undefined && { expected: expected ?? undefined }),
  ...(lock !== undefined && { lock: locks.get(lock) }),
  ...(lease && { lease: lease.map((receipt: string) => jobs.get(receipt)) }),
});

async function nextOf(watch: string): Promise<object> {
  const { feed, format } = existing(watches.get(watch), "watch");
  return format((await feed.next()).value);
}

const handlers: Record<string, Handler> = {
  async append({ entries, key, minted_at, last_index_is, fence, stream, condition, ack, cancel, ...args }, log, common) {
    const options = { ...common, key: toBytes(key), mintedAt: minted_at, fence, delay: args["delay_ms"], ...guards(args) };
    const list = entries.map(toNewEntry);
    if ("due_ms" in args) options.at = new Date(args["due_ms"]);
    if (cancel) options.cancel = cancel;
    if (condition)
      options.condition = {
        failIf: condition.fail_if,
        after: condition.after,
        retainedOnly: condition.retained_only,
        exact: condition.exact,
      };
    if (args["versions"]) options.conditions = Object.entries<number>(args["versions"]).map((pair) => versionIs(...pair));
    if (last_index_is !== undefined) options.condition = lastIndexIs(last_index_is);
    if (ack) options.ack = ack.map((receipt: string) => jobs.get(receipt));
    const result = source(log, stream).appendMany(list, options);
    overwrite([list, options.key, options.condition, cancel]);
    const { firstIndex, lastIndex, duplicate } = await result;
    return { first_index: firstIndex, count: lastIndex - firstIndex + 1, duplicate };
  },
  /** The call gets only the key, and the decision returns the other options. */
  async project({ query, name, position = "", rival, redact }, log, { signal }: Unchecked) {
    const result = { position, entries: [] as object[], redacted: [] as object[], sizes: [] as number[] };
    const rivals = [rival];
    const model: ReadModel = {
      position: () => result.position,
      apply(batch) {
        result.position = rivals.pop() ?? result.position;
        if (batch.previous !== result.position) return false;
        result.position = batch.position;
        result.entries.push(...batch.entries.map(formatEntry));
        if (batch.entries.length > 0) result.sizes.push(batch.entries.length);
        return true;
      },
    };
    if (redact) model.redact = (entries) => result.redacted.push(...entries.map(formatEntry));
    await log.project(query, model, { consumer: name, until: "tail", signal });
    return result;
  },
  async decide({ stream, entries, limit = Infinity, key, minted_at, ack, cancel, ...args }, log, common) {
    const change: Unchecked = { entries: entries.map(toNewEntry), ...guards(args), ...(cancel && { cancel }) };
    if (ack) change.ack = ack.map((receipt: string) => jobs.get(receipt));
    const full = new Error("full");
    const counts: number[] = [];
    const unlessFull = (count: number): Unchecked => {
      counts.push(count);
      if (count >= limit) throw full;
      return change;
    };
    const counter = { initial: 0, evolve: (count: number, entry: { redacted: boolean }) => count + Number(!entry.redacted) };
    try {
      const { appended } = await log.stream(stream).decide(counter, unlessFull, { ...common, key, mintedAt: minted_at });
      return { first_index: appended?.firstIndex, last_index: appended?.lastIndex, duplicate: appended?.duplicate, counts };
    } catch (error) {
      if (error === full) return { rejected: true, counts };
      throw error;
    }
  },
  async read({ from, limit, reverse, stream, query, retained_only, raw }, log, options) {
    const entries: object[] = [];
    for await (const entry of source(log, stream).read(from, {
      ...options,
      query,
      retainedOnly: retained_only,
      raw,
      limit,
      reverse,
    }))
      entries.push(formatEntry(entry));
    return { entries };
  },
  async delete({ stream, expected, erase }, log, common) {
    const options = { ...common, erase };
    if (expected !== undefined) options.expected = expected ?? undefined;
    return { index: (await log.stream(stream).delete(options)).firstIndex };
  },
  streams: async ({ category, after_name, limit }, log, options) => ({
    streams: await log.streams({ ...options, category, after: after_name, limit }),
  }),
  types: async (_, log, options) => ({ types: await log.types(options) }),
  async load({ query, stream, start }, log, common) {
    const options = { ...common, start };
    const loaded = await (stream === undefined ? log.load(query, options) : log.stream(stream).load(options));
    return { ...loaded, entries: loaded.entries.map(formatEntry) };
  },
  async subscribe(args, log, options) {
    await using subscription = await subscribe(args, log, options);
    return await take(subscription, args["take"] ?? Infinity, options);
  },
  async subscribe_open(args, log, options) {
    const subscription = await subscribe(args, log, options);
    return { stream: subscriptions.push(subscription) - 1 };
  },
  subscribe_take: ({ stream, count }, _, options) => take(existing(subscriptions[stream], "stream"), count, options),
  async subscribe_through({ stream }) {
    const { through, stale } = existing(subscriptions[stream], "stream");
    return { through, stale };
  },
  async subscribe_close({ stream }) {
    for (const one of stream === undefined ? subscriptions : [existing(subscriptions[stream], "stream")]) await one.close();
  },
  async client_open({ name, log_id, socket }, _, { signal: __, ...options }) {
    clients.set(name, new Client({ ...options, logId: log_id, socket }));
  },
  client_close: (_, log) => log.close(),
  log_id: async (_, log, options) => ({ log_id: await log.logId(options) }),
  async on_connection({ entries }, log) {
    const remove = log.onConnection(async (event) => {
      if (event !== "lost") return;
      remove();
      await log.appendMany(entries.map(toNewEntry));
    });
  },
  tail: async (_, log, options) => ({ index: await log.tail(options) }),
  async bounds(_, log, options) {
    const { firstIndex, lastIndex } = await log.bounds(options);
    return { first_index: firstIndex, last_index: lastIndex };
  },
  async status(_, log, options) {
    const { state, role, name, logId } = await log.status(options);
    return { state, role, member: name, log_id: logId };
  },
  async role(_, log, options) {
    await using roles = log.watchRole();
    const { value } = await roles.next(options);
    return { leads: value?.leads, fencing_epoch: value?.fencingEpoch };
  },
  events: async () => events,
  consumer_register: ({ name, index, expiry_ms }, log, options) =>
    log.consumers.register(name, { ...options, index, expiry: expiry_ms }),
  consumer_advance: async ({ name, index }, log, options) => ({ index: await log.consumers.advance(name, index, options) }),
  consumer_seek: async ({ name, index }, log, options) => ({ index: await log.consumers.seek(name, index, options) }),
  consumer_delete: ({ name }, log, options) => log.consumers.delete(name, options),
  consumer_get: async ({ name }, log, options) => formatConsumer(await log.consumers.get(name, options)),
  consumers: async (_, log, options) => ({ consumers: (await log.consumers.list(options)).map(formatConsumer) }),
  async queue_create({ name, query, after, ...args }, log, options) {
    return { created: await log.queue(name).create(query, { ...options, ...queueOptions(args), after }) };
  },
  queue_update: ({ name, query, ...args }, log, options) => log.queue(name).update({ ...options, ...queueOptions(args), query }),
  queue_pause: ({ name }, log, options) => log.queue(name).pause(options),
  queue_resume: ({ name }, log, options) => log.queue(name).resume(options),
  queue_jobs: async ({ name, job_state, stream, after, limit }, log, options) => ({
    jobs: (await log.queue(name).jobs({ ...options, state: job_state, stream, after, limit })).map(formatJob),
  }),
  async queue_job({ name, index }, log, options) {
    const job = await log.queue(name).job(index, options);
    return { job: job && formatJob(job) };
  },
  queue_outcome: async ({ name, index }, log, options) => ({ outcome: await log.queue(name).outcome(index, options) }),
  queue_skip_expired: ({ name }, log, options) => log.queue(name).skipExpired(options),
  queue_cancel: async ({ name, indexes, job_state }, log, options) => ({
    count: await log.queue(name).cancel(indexes, { ...options, ifState: job_state }),
  }),
  queue_retry: async ({ name, indexes, job_state }, log, options) => ({
    count: await log.queue(name).retry(indexes, { ...options, ifState: job_state }),
  }),
  async queue_claim({ max, wait_ms, ...args }, log, options) {
    const claimed = await claimSource(log, args).claim({ ...options, max, wait: wait_ms });
    for (const job of claimed) jobs.set(job.receipt, job);
    return {
      jobs: claimed.map(({ entry, attempt, receipt, lease, streamEnded, queue }) => ({
        queue,
        stream_ended: streamEnded,
        entry: formatEntry(entry),
        attempt,
        receipt,
        lease_ms: lease,
      })),
    };
  },
  async queue_settle({ name, receipts, action, delay_ms, lease_ms, error }, log, options) {
    const queue = log.queue(name);
    if (action === "ack") return { lost: await queue.ack(receipts, options) };
    if (action === "release") return { lost: await queue.release(receipts, options) };
    if (action === "snooze") return { lost: await queue.snooze(receipts, delay_ms, options) };
    if (action === "fail") return { lost: await queue.fail(receipts, { ...options, delay: delay_ms, error }) };
    if (action === "extend") return { lost: await queue.extend(receipts, { ...options, lease: lease_ms }) };
    return { lost: await queue.deadLetter(receipts, { ...options, error }) };
  },
  queue_get: async ({ name }, log, options) => formatQueue(await log.queue(name).get(options)),
  queues: async (_, log, options) => ({ queues: (await log.queues(options)).map(formatQueue) }),
  queue_delete: ({ name }, log, options) => log.queue(name).delete(options),
  queue_retry_all_dead: async ({ name, if_at_most }, log, options) => ({
    count: await log.queue(name).retryAllDead({ ...options, ifAtMost: if_at_most }),
  }),
  queue_cancel_all_dead: async ({ name, if_at_most }, log, options) => ({
    count: await log.queue(name).cancelAllDead({ ...options, ifAtMost: if_at_most }),
  }),
  async worker_start(args, log) {
    worker = new TestWorker(log, args);
  },
  worker_run(args, log) {
    worker = new TestWorker(log, args);
    return worker.done;
  },
  worker_state: async () => existing(worker, "worker").state,
  async worker_stop() {
    const { stop, done, state } = existing(worker, "worker");
    stop.abort();
    await done;
    return state;
  },
  async lock_acquire({ name, value, ttl_ms, wait_ms, try: isTry }, log, common) {
    const options = { ...common, value, ttl: ttl_ms };
    const held = await (isTry ? log.lock(name).tryAcquire({ ...options, wait: wait_ms }) : log.lock(name).acquire(options));
    if (held) locks.set(held.token, held);
    return { token: held?.token ?? 0 };
  },
  lock_release: ({ lock }, _, options) => existing(locks.get(lock), "lock").release(options),
  lock_resume: async ({ lock }, _, options) => ({ held: await existing(locks.get(lock), "lock").resume(options) }),
  lock_set_value: ({ lock, value }, _, options) => existing(locks.get(lock), "lock").setValue(value, options),
  lock_state: async ({ lock }) => ({ lost: existing(locks.get(lock), "lock").signal.aborted }),
  lock_get: async ({ name }, log, options) => formatLock(await log.lock(name).get(options)),
  locks: async ({ prefix }, log, options) => ({ locks: (await log.locks({ ...options, prefix })).map(formatLock) }),
  locks_watch({ prefix, watch }, log) {
    const holders = new Map<string, LockInfo>();
    const format = (update: LockUpdate): object => {
      update.applyTo(holders);
      const tokens = Object.fromEntries([...holders].map(([name, { token }]) => [name, token]));
      return { reset: update.reset, stale: update.stale, tokens };
    };
    watches.set(watch, { feed: log.watchLocks({ prefix }), format });
    return nextOf(watch);
  },
  lock_watch({ name, watch }, log) {
    watches.set(watch, { feed: log.lock(name).watch(), format: formatLock });
    return nextOf(watch);
  },
  table_put: async ({ name, key, value, ...args }, log, options) => ({
    version: await log.table(name).put(key, value, { ...options, ...guards(args) }),
  }),
  table_delete: ({ name, key, ...args }, log, options) => log.table(name).delete(key, { ...options, ...guards(args) }),
  async table_get({ name, key }, log, options) {
    const row = await log.table(name).get(key, options);
    return { row: row && formatRow(row) };
  },
  table_list: async ({ name, prefix, after_name, limit }, log, options) => ({
    rows: (await log.table(name).list({ ...options, prefix, after: after_name, limit })).map(formatRow),
  }),
  table_watch({ name, prefix, watch }, log) {
    const values = new Map<string, Buffer>();
    const format = (update: TableUpdate): object => {
      update.applyTo(values);
      return {
        reset: update.reset,
        stale: update.stale,
        values: Object.fromEntries([...values].map(([key, value]) => [key, value.toString()])),
      };
    };
    watches.set(watch, { feed: log.table(name).watch({ prefix }), format });
    return nextOf(watch);
  },
  watch_next: ({ watch }) => nextOf(watch),
  watch_close: ({ watch }) => existing(watches.get(watch), "watch").feed.close(),
  schedule_put: async ({ name, cron, entries, time_zone, missed, skip_if_unfinished_in }, log, options) => ({
    created: await log
      .schedule(name)
      .put(cron, toNewEntry(entries[0]), { ...options, timeZone: time_zone, missed, skipIfUnfinishedIn: skip_if_unfinished_in }),
  }),
  schedule_get: async ({ name }, log, options) => formatSchedule(await log.schedule(name).get(options)),
  schedule_delete: ({ name }, log, options) => log.schedule(name).delete(options),
  schedules: async (_, log, options) => ({ schedules: (await log.schedules(options)).map(formatSchedule) }),
  async checkpoint_save({ name = "", index, size, state }, log, options) {
    const bytes = size === undefined ? toBytes(state) : Buffer.from(new Uint8Array(size).map((_, at) => (at * 31) % 251));
    const saved = log.checkpoints.named(name).save(index, bytes, options);
    overwrite(bytes);
    return formatCheckpoint(await saved);
  },
  async checkpoint_fetch({ name = "", index }, log, options) {
    try {
      const checkpoint = await log.checkpoints.named(name).fetch(index, options);
      const state = await checkpoint.bytes();
      const formatted = state.length <= 1_024 ? formatBytes(state) : undefined;
      return { ...formatCheckpoint(checkpoint), state: formatted?.text ?? formatted };
    } catch (error) {
      if (index === undefined && error instanceof SynodError && error.reason === "NOT_FOUND" && error.resource === "CHECKPOINT")
        return {};
      throw error;
    }
  },
  async checkpoint_delete({ name = "" }, log, options) {
    await log.checkpoints.named(name).delete(options);
    return {};
  },
  checkpoints: async ({ name = "" }, log, options) => ({
    checkpoints: (await log.checkpoints.named(name).list(options)).map((listed) => ({
      ...formatCheckpoint(listed),
      valid_through: listed.validThrough,
    })),
  }),
  async machine_start({ replica: label = "", index, position_time, digest, scratch, streamed, quirk, ...args }, log, common) {
    const changes: string[] = [];
    const options = {
      ...common,
      query: args["query"],
      tombstones: args["tombstones"],
      release: args["release"],
      onStatus: (status: string) => changes.push(status),
      position: index === undefined ? undefined : { logId: args["log_id"], index },
      positionTime: position_time && new Date(position_time),
      checkpointName: args["name"],
      checkpointEvery: args["checkpoint_every"],
      checkpointInterval: args["checkpoint_interval_ms"],
    };
    const replica = await Replica.start(log, testStore(log, { digest, scratch, streamed, quirk }), options);
    replicas.set(label, { replica, changes });
    return { checkpoint: replica.startedFrom };
  },
  async machine_propose({ replica = "", command, key, type, tags }, _, options) {
    const bytes = Buffer.from(JSON.stringify(command));
    const result = existing(replicas.get(replica), "machine").replica.propose(bytes, { ...options, key, type, tags });
    overwrite(bytes);
    return { result: (await result) ?? null };
  },
  async machine_query({ replica: label = "", key, local }, _, options) {
    const { replica } = existing(replicas.get(label), "machine");
    return { value: (await replica.query(({ store }) => store.values.get(key), { ...options, local })) ?? null };
  },
  async machine_status({ replica: label = "", wait }, _, options) {
    const { replica, changes } = existing(replicas.get(label), "machine");
    if (wait) await replica.waitUntilCurrent(options);
    return { status: replica.status, changes, checkpoint: replica.checkpoint };
  },
  machine_stop: async ({ replica = "" }) => replicas.get(replica)?.replica.close(),
};

const KINDS = [
  [ConditionFailedError, "condition_failed"],
  [NotAppendedError, "not_appended"],
  [OutcomeUnknownError, "outcome_unknown"],
  [InvalidEntryError, "invalid_entry"],
  [MachineFailedError, "machine_failed"],
  [AlreadyAppliedError, "already_applied"],
  [ResultUnknownError, "result_unknown"],
  [SynodError, "request"],
  [TypeError, "usage"],
  [RangeError, "usage"],
] as const;

function formatError(error: Unchecked): object {
  const kind = error === CANCELLED ? "cancelled" : (KINDS.find(([type]) => error instanceof type)?.[1] ?? "adapter");
  return {
    kind,
    reason: error.reason,
    resource: error.resource,
    message: error.message,
    metadata: { ...error.metadata, index: error.index },
  };
}

async function handle(call: string, args: Record<string, Unchecked>): Promise<object> {
  const { client, timeout_ms, cancel_after_ms, consistency, unknown_option } = args;
  const options: Unchecked = { timeout: timeout_ms === "Infinity" || timeout_ms === "NaN" ? Number(timeout_ms) : timeout_ms };
  if (consistency)
    options.consistency = typeof consistency === "object" ? { staleBounded: consistency.stale_bounded_ms } : consistency;
  if (unknown_option) options[unknown_option] = 1;
  let cancellation: NodeJS.Timeout | undefined;
  if (cancel_after_ms !== undefined) {
    const controller = new AbortController();
    options.signal = controller.signal;
    cancellation = setTimeout(() => controller.abort(CANCELLED), cancel_after_ms);
  }
  try {
    return { ok: (await existing(handlers[call], "call")(args, existing(clients.get(client), "client"), options)) ?? {} };
  } catch (error) {
    return { error: formatError(error) };
  } finally {
    clearTimeout(cancellation);
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  const { id, call, args = {} } = JSON.parse(line);
  // JSON's null is an argument that is not given, except for `expected`.
  const given = Object.fromEntries(Object.entries(args).filter(([name, value]) => value !== null || name === "expected"));
  void handle(call, given).then((response) => process.stdout.write(`${JSON.stringify({ id, ...response })}\n`));
}
// The process then has to end by itself, which shows that closing leaves nothing running.
await Promise.all([...clients.values()].map((client) => client.close()));
