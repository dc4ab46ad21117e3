// The adapter of the conformance suite: a request on each line of standard input, a response on each line of standard output.
import { createInterface } from "node:readline";
import {
  type Checkpoint,
  Client,
  type Consumer,
  type Entry,
  type NewEntry,
  NotAppendedError,
  OutcomeUnknownError,
  type Start,
  type Subscription,
  SynodError,
  UnexpectedIndexError,
} from "@synod/client";
import { InvalidEntryError, MachineFailedError, Replica, ResultUnknownError } from "@synod/client/machine";
import { Store } from "../examples/store.js";

// biome-ignore lint/suspicious/noExplicitAny: arguments reach the SDK unchecked, as they do from JavaScript
type Unchecked = any;

/** The arguments of a request, its client, and the options that every request takes. */
type Handler = (args: Record<string, Unchecked>, log: Client, options: Unchecked) => Promise<unknown>;

/** The example's store, with the two commands that the suite adds. */
class TestStore extends Store {
  constructor(readonly log: Client) {
    super();
  }

  override apply(entry: Entry): string | undefined {
    if (entry.text.startsWith('{"fail":')) {
      this.values.set(JSON.parse(entry.text).fail, "half");
      throw new Error("failed on purpose");
    }
    if (entry.text !== '{"tail":true}') return super.apply(entry);
    this.log.tail().catch(() => undefined);
    return undefined;
  }
}

const CANCELLED = new Error("cancelled");
const defaultClient = new Client();
const clients = new Map<string | undefined, Client>([[undefined, defaultClient]]);
const events: string[] = [];
defaultClient.onConnection((event) => events.push(event));
const subscriptions: Subscription[] = [];
let replica: Replica<Store> | undefined;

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
  return entry?.headers ? { payload: toBytes(entry), headers: entry.headers } : toBytes(entry);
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

const formatEntry = ({ index, payload, headers, time }: Entry): object => ({
  index,
  ...formatBytes(payload),
  headers: Object.keys(headers).length > 0 ? headers : undefined,
  time,
});
const formatConsumer = ({ name, index, lag, expiry }: Consumer): object => ({ name, index, lag, expiry_ms: expiry });
const formatCheckpoint = ({ index, size, sha256 }: Checkpoint): object => ({ index, size, sha256 });

function subscribe({ start, end }: Record<string, Unchecked>, log: Client, options: object): Promise<Subscription> {
  const position: Start = start?.time ? { time: new Date(start.time) } : (start?.index ?? start);
  return log.subscribe(position, { ...options, until: end?.index ?? end });
}

/** `count` entries, or fewer if the subscription ends. */
async function take(subscription: Subscription, count: number, options: object): Promise<object> {
  const entries: object[] = [];
  while (entries.length < count) {
    const { done, value } = await subscription.next(options);
    if (done) break;
    entries.push(formatEntry(value));
  }
  return { entries, caught_up: subscription.caughtUp };
}

const handlers: Record<string, Handler> = {
  async append({ entries, key, minted_at, expected_index, fence }, log, common) {
    const options = { ...common, key: toBytes(key), mintedAt: minted_at, expectedIndex: expected_index, fence };
    const list = entries.map(toNewEntry);
    const result = log.appendMany(list, options);
    overwrite([list, options.key]);
    const { firstIndex, lastIndex, repeated } = await result;
    return { first_index: firstIndex, count: lastIndex - firstIndex + 1, repeated };
  },
  async read({ from, limit, reverse }, log, options) {
    const entries: object[] = [];
    for await (const entry of log.read(from, { ...options, limit, reverse })) entries.push(formatEntry(entry));
    return { entries };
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
  consumer_remove: ({ name }, log, options) => log.consumers.remove(name, options),
  consumer_get: async ({ name }, log, options) => formatConsumer(await log.consumers.get(name, options)),
  consumers: async (_, log, options) => ({ consumers: (await log.consumers.list(options)).map(formatConsumer) }),
  async checkpoint_save({ index, size, state }, log, options) {
    const bytes = size === undefined ? toBytes(state) : Buffer.from(new Uint8Array(size).map((_, at) => (at * 31) % 251));
    const saved = log.checkpoints.save(index, bytes, options);
    overwrite(bytes);
    return formatCheckpoint(await saved);
  },
  async checkpoint_fetch({ index }, log, options) {
    try {
      const checkpoint = await log.checkpoints.fetch(index, options);
      const state = await checkpoint.bytes();
      const formatted = state.length <= 1_024 ? formatBytes(state) : undefined;
      return { ...formatCheckpoint(checkpoint), state: formatted?.text ?? formatted };
    } catch (error) {
      if (index === undefined && error instanceof SynodError && error.reason === "NO_CHECKPOINT") return {};
      throw error;
    }
  },
  checkpoints: async (_, log, options) => ({ checkpoints: (await log.checkpoints.list(options)).map(formatCheckpoint) }),
  async machine_start({ checkpoint_every, checkpoint_interval_ms }, log, common) {
    const options = { ...common, checkpointEvery: checkpoint_every, checkpointInterval: checkpoint_interval_ms };
    replica = await Replica.start(log, new TestStore(log), options);
    return { checkpoint: replica.startedFrom };
  },
  async machine_propose({ command }, _, options) {
    const bytes = Buffer.from(JSON.stringify(command));
    const result = existing(replica, "machine").propose(bytes, options);
    overwrite(bytes);
    return { result: (await result) ?? null };
  },
  async machine_query({ key, local }, _, options) {
    return { value: (await existing(replica, "machine").query(({ values }) => values.get(key), { ...options, local })) ?? null };
  },
  machine_stop: async () => replica?.close(),
};

const KINDS = [
  [UnexpectedIndexError, "unexpected_index"],
  [NotAppendedError, "not_appended"],
  [OutcomeUnknownError, "outcome_unknown"],
  [InvalidEntryError, "invalid_entry"],
  [MachineFailedError, "machine_failed"],
  [ResultUnknownError, "result_unknown"],
  [SynodError, "request"],
  [TypeError, "usage"],
  [RangeError, "usage"],
] as const;

function formatError(error: Unchecked): object {
  const kind = error === CANCELLED ? "cancelled" : (KINDS.find(([type]) => error instanceof type)?.[1] ?? "adapter");
  return { kind, reason: error.reason, message: error.message, metadata: { ...error.metadata, index: error.index } };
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
  // JSON's null is an argument that is not given.
  const given = Object.fromEntries(Object.entries(args).filter(([, value]) => value !== null));
  void handle(call, given).then((response) => process.stdout.write(`${JSON.stringify({ id, ...response })}\n`));
}
// The process then has to end by itself, which shows that closing leaves nothing running.
await Promise.all([...clients.values()].map((client) => client.close()));
