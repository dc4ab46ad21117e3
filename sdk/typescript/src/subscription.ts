/** Subscriptions: a fixed start and end, and reconnection without a gap or a duplicate. */
import type { Channel, ResponseStream } from "./connect.js";
import { REQUEST_OPTIONS } from "./context.js";
import { decodeEntry, type Entry } from "./entry.js";
import { isReconnectable, outOfOrderError, transportError } from "./errors.js";
import { Feed, FeedBuffer } from "./feed.js";
import { startOfLast } from "./load.js";
import { encodeQuery, type Query, validateQuery } from "./query.js";
import { MODE_OPTIONS, type ModeOptions } from "./read.js";
import { MIN_BACKOFF, retry } from "./retry.js";
import * as validate from "./validate.js";
import { now, sleep } from "./wait.js";
import { fromDate, readMode, toNumber } from "./wire/codec.js";
import type { SubscribeRequest, SubscribeResponse } from "./wire/messages.js";

/**
 * Where a subscription starts: at an index; at the `first` retained entry; after everything that was acknowledged before the
 * call (`now`); after the position of a registered consumer; at the first entry with this time or a later one; or with the
 * `last` so many matches, at least 1. With a query, tombstones and expired entries do not count. From an index after 1, it fails
 * with CompactedError if a later match or tombstone may have been removed.
 */
export type Start = number | "first" | "now" | { consumer: string } | { time: Date } | { last: number };

/** A start that the member resolves. */
type WireStart = Exclude<Start, { last: number }>;

/** The options of `Client.subscribe`. */
export interface SubscribeOptions extends ModeOptions {
  /** Deliver only the entries that match. */
  query?: Query | undefined;
  /** Treat a member that is cut off from the leader as disconnected, and not as a quiet log: see `stale` and `giveUpAfter`. */
  requireLeader?: boolean | undefined;
  /** The index of the last entry, or `tail`: the last one that was acknowledged before the call. By default there is no end. */
  until?: number | "tail" | undefined;
  /** Milliseconds of reconnecting after which the subscription fails. By default there is no limit. */
  giveUpAfter?: number | undefined;
  /** Milliseconds for the member to accept the subscription; by default the client's. */
  timeout?: number | undefined;
  /** Cancels the call, and later ends the subscription with the signal's reason. */
  signal?: AbortSignal | undefined;
}

function validateStart(value: unknown, name: string): Start {
  if (typeof value === "number") return validate.positiveInteger(value, name);
  if (value === "first" || value === "now") return value;
  if (validate.isRecord(value)) {
    const schema = { consumer: validate.string, time: validate.date, last: validate.positiveInteger };
    const start = validate.fields(value, name, schema);
    if (Object.keys(start).length === 1) return start as Start;
  }
  throw validate.wrongType(name, 'an index, "first", "now", { last }, { consumer } or { time }', value);
}

export function validateUntil(value: unknown, name: string): number | "tail" {
  if (typeof value === "number") return validate.integer(value, name);
  if (value === "tail") return value;
  throw validate.wrongType(name, 'an index or "tail"', value);
}

const SUBSCRIBE_OPTIONS = {
  ...REQUEST_OPTIONS,
  ...MODE_OPTIONS,
  query: validateQuery,
  until: validateUntil,
  requireLeader: validate.boolean,
  giveUpAfter: validate.duration,
};

type OwnedOptions = validate.Fields<typeof SUBSCRIBE_OPTIONS>;

/** Entries in order, each once. Close it, or read it to its end. */
export class Subscription extends Feed<Entry> {
  readonly #receiver: Receiver;

  /** @internal */
  constructor(receiver: Receiver) {
    super(receiver.buffer);
    this.#receiver = receiver;
  }

  /** Whether it is disconnected and trying to resume. */
  get stale(): boolean {
    return this.#receiver.isStale;
  }

  /** Whether it has delivered every entry that the member had applied when the subscription started. */
  get caughtUp(): boolean {
    return this.#receiver.buffer.delivered >= this.#receiver.backlog;
  }

  /**
   * Every matching entry up to this index has been delivered; 0 until that is known. With a query it also advances over entries
   * that do not match, while you wait for the next one. Advance a consumer to it, or resume after it.
   */
  get through(): number {
    return this.#receiver.through;
  }
}

/** Resolves when the member has accepted the subscription. */
export async function subscribe(channel: Channel, start: unknown, given: unknown): Promise<Subscription> {
  let position = validateStart(start, "start");
  const options = validate.options(given, SUBSCRIBE_OPTIONS);
  let continuation = "";
  if (typeof position === "object" && "last" in position) {
    [position, continuation] = await indexOfLast(channel, position.last, options);
  }
  channel.context.throwIfClosing();
  options.signal?.throwIfAborted();
  const receiver = new Receiver(channel, position, continuation, options);
  await receiver.start();
  return new Subscription(receiver);
}

/** The index at which the last `limit` matches begin, and the position with which a subscription skips the earlier ones. */
async function indexOfLast(channel: Channel, limit: number, owned: OwnedOptions): Promise<[number, string]> {
  const { query = "all", raw = false, retainedOnly = false, timeout, signal } = owned;
  // The tail comes first, so that an entry that is appended meanwhile is not skipped.
  const tail = await channel.request("Log/Tail", {}, { timeout, signal });
  // In the subscription's mode, the read ends where the subscription may begin.
  const request = { query: encodeQuery(query), retainedOnly, mode: readMode(raw ? "RAW" : "STATE") };
  const oldest = await startOfLast(channel, request, limit, { timeout, signal });
  return [oldest ?? toNumber(tail.lastIndex) + 1, tail.position ?? ""];
}

/** Fills the buffer of a subscription. */
class Receiver {
  readonly buffer: FeedBuffer<Entry>;
  /** The number of entries before the subscription has caught up; Infinity until that is known. */
  backlog = Infinity;
  isStale = false;
  readonly #channel: Channel;
  readonly #options: OwnedOptions;
  /** Where the next stream starts. It is an index from the first message on. */
  #position: WireStart;
  /** The time of the start, once the position is an index. Earlier entries are dropped. */
  #notBefore: Date | undefined;
  #until = Infinity;
  /** The consumer of the start. It identifies the reader after a reconnection too. */
  readonly #consumer: string | null;
  /** The member's last `position`, which tells it what removals had preceded the subscription. */
  #continuation: string;
  #isComplete = false;
  #stream: ResponseStream<SubscribeResponse> | undefined;

  constructor(channel: Channel, start: WireStart, continuation: string, options: OwnedOptions) {
    this.#channel = channel;
    this.#position = start;
    this.#options = options;
    this.#continuation = continuation;
    this.#consumer = typeof start === "object" && "consumer" in start ? start.consumer : null;
    this.buffer = new FeedBuffer([options.signal, channel.context.closed]);
  }

  get through(): number {
    const next = this.buffer.firstUndelivered?.index ?? this.#position;
    return typeof next === "number" ? Math.min(next - 1, this.#until) : 0;
  }

  /** Fixes the start and the end, then continues in the background. */
  async start(): Promise<void> {
    const { until = Infinity, timeout = this.#channel.context.timeout } = this.#options;
    const { signal } = this.buffer;
    const deadline = now() + timeout;
    try {
      if (until !== "tail") {
        this.#until = until;
      } else {
        this.#until = toNumber((await this.#channel.request("Log/Tail", {}, { timeout, signal })).lastIndex);
      }
      await retry({ deadline, signals: [signal] }, (timeout) => this.#receive(timeout));
    } catch (error) {
      this.buffer.close();
      throw error;
    }
    void this.#run();
  }

  async #run(): Promise<void> {
    try {
      while (!this.#isComplete) {
        await this.buffer.writable();
        await this.#receive().catch((error: unknown) => this.#reconnect(error));
      }
      // The member ends the stream without a caught-up event.
      if (this.#options.until === "tail") this.#markCaughtUp();
      this.buffer.end();
    } catch (error) {
      this.buffer.fail(error);
    } finally {
      this.#closeStream();
    }
  }

  #closeStream(): void {
    this.#stream?.cancel();
    this.#stream = undefined;
  }

  async #reconnect(error: unknown): Promise<void> {
    const { giveUpAfter = Infinity } = this.#options;
    if (!isReconnectable(error) || giveUpAfter <= MIN_BACKOFF) throw error;
    const policy = { deadline: now() + giveUpAfter, signals: [this.buffer.signal], shouldRetry: isReconnectable };
    this.isStale = true;
    await sleep(MIN_BACKOFF, policy.signals);
    await retry(policy, (timeout) => this.#receive(timeout));
  }

  /** Processes one message, on a new stream if there is none. */
  async #receive(timeout?: number): Promise<void> {
    try {
      this.#stream ??= this.#openStream();
      const message = await this.#stream.next([this.buffer.signal], timeout);
      if (message) this.#accept(message);
      this.#isComplete = typeof this.#position === "number" ? this.#position > this.#until : !message && this.#until < Infinity;
      if (!message && !this.#isComplete) throw transportError("the member ended the stream");
    } catch (error) {
      this.#closeStream();
      // Releases an entry that was withheld.
      this.buffer.push([]);
      throw error;
    }
  }

  #openStream(): ResponseStream<SubscribeResponse> {
    const { query, retainedOnly = false, raw = false, requireLeader = false } = this.#options;
    return this.#channel.serverStream("Log/Subscribe", {
      ...this.#request(),
      position: this.#continuation,
      consumer: this.#consumer,
      mode: readMode(raw ? "RAW" : "EVENTS"),
      requireLeader,
      retainedOnly,
      query: query ? encodeQuery(query) : null,
    });
  }

  #request(): SubscribeRequest {
    const start = this.#position;
    const end = this.#until === Infinity ? {} : { until: this.#until };
    if (typeof start === "number") return { from: start, ...end };
    if (start === "first") return { firstRetained: {}, ...end };
    if (start === "now") return { now: {}, ...end };
    return "consumer" in start ? end : { time: fromDate(start.time), ...end };
  }

  #accept(message: SubscribeResponse): void {
    // Entries that are not buffered must not move the position.
    this.buffer.signal.throwIfAborted();
    this.isStale = false;
    this.#continuation = message.position ?? "";
    const allowsGaps = this.#options.query !== undefined || !this.#options.raw;
    const entries = (message.entries ?? []).map(decodeEntry);
    let next = this.#position;
    for (const { index } of entries) {
      if (typeof next === "number" && (allowsGaps ? index < next : index !== next)) throw outOfOrderError(index, next);
      next = index + 1;
      this.#channel.context.observeIndex(index);
    }
    this.#position = next;
    if (message.caughtUp) {
      const start = this.#position;
      if (typeof start !== "number") this.#position = toNumber(message.caughtUp.lastIndex) + 1;
      if (typeof start === "object" && "time" in start) {
        // The member leaves out the entries before a time, so a stream from a time cannot continue from an index.
        this.#notBefore = start.time;
        this.#closeStream();
      }
      this.#markCaughtUp();
    }
    if (allowsGaps) this.#skipThrough(toNumber(message.through));
    const notBefore = this.#notBefore;
    const wanted = notBefore ? entries.filter(({ time }) => time !== undefined && time >= notBefore) : entries;
    // During the backlog another message follows at once. Waiting for it makes `caughtUp` true with the backlog's last entry,
    // so that `while (!caughtUp) await next()` does not wait for an entry that may never come.
    this.buffer.push(wanted, this.backlog === Infinity);
  }

  /** Moves the position over entries that were removed or do not match. */
  #skipThrough(through: number): void {
    const position = this.#position;
    if (through < (typeof position === "number" ? position : 1)) return;
    if (typeof position === "object" && "time" in position) this.#notBefore = position.time;
    this.#position = through + 1;
  }

  #markCaughtUp(): void {
    this.backlog = Math.min(this.backlog, this.buffer.delivered + this.buffer.length);
  }
}
