/** Projections: batches of entries, each with the position to store. */
import type { Consumers } from "./consumers.js";
import type { RequestOptions } from "./context.js";
import type { Entry } from "./entry.js";
import { CompactedError, hasReason, isReconnectable, messageOf, outOfDateError, warn } from "./errors.js";
import { type Query, validateQuery } from "./query.js";
import { retry } from "./retry.js";
import { type SubscribeOptions, type Subscription, validateUntil } from "./subscription.js";
import * as validate from "./validate.js";
import { now, sleep } from "./wait.js";

const BATCH_ENTRIES = 500;
/** Milliseconds for which a batch waits for more entries after its first. */
const LINGER = 10;
/** Milliseconds after which a projection without matches checks whether its position has moved. */
const IDLE_INTERVAL = 1_000;
/** Milliseconds before a projection is rebuilt. */
const REBUILD_DELAY = 200;

/** How far a projection has come. Store it in the same transaction as the projection's data. */
export interface Position {
  /** The log that the index belongs to. */
  logId: string;
  /** Every match up to this index is in the projection. */
  index: number;
}

/** Stores at most 500 entries and the position after them; it may be async. There are none if only the position has moved. */
export type ApplyBatch = (entries: Entry[], position: Position) => unknown;

/** The options of `Client.project`. */
export interface ProjectOptions extends Pick<SubscribeOptions, "retainedOnly" | "until"> {
  /** The stored position; by default it begins with the first entry. */
  position?: Position | undefined;
  /** A consumer to register and advance, so that the log keeps entries and tombstones until the projection has them. */
  consumer?: string | undefined;
  /**
   * Deletes the data and the position of a projection that is out of date, which is then rebuilt; it may be async. That is one that
   * has missed a removal, or gets a redaction marker. Without `reset`, it fails with CompactedError.
   */
  reset?: (() => unknown) | undefined;
  /** Set it if `apply` handles the entries with `redactionMarker` itself. */
  redactionMarkers?: boolean | undefined;
  /** Stops the projection, which then rejects with the signal's reason. */
  signal?: AbortSignal | undefined;
}

/** The parts of the client that a projection uses. */
interface Log {
  readonly consumers: Consumers;
  logId(options: RequestOptions): Promise<string>;
  checkPosition(position: Position, options: RequestOptions): Promise<void>;
  subscribe(start: number, options: SubscribeOptions): Promise<Subscription>;
}

export function validatePosition(value: unknown, name: string): Position {
  if (!validate.isRecord(value)) throw validate.wrongType(name, "{ logId, index }", value);
  return { logId: validate.string(value["logId"], `${name}.logId`), index: validate.integer(value["index"], `${name}.index`) };
}

function validateReset(value: unknown, name: string): () => unknown {
  if (typeof value !== "function") throw validate.wrongType(name, "a function", value);
  return () => value();
}

const PROJECT_OPTIONS = {
  reset: validateReset,
  redactionMarkers: validate.boolean,
  position: validatePosition,
  consumer: validate.string,
  retainedOnly: validate.boolean,
  until: validateUntil,
  signal: validate.abortSignal,
};

export async function project(log: Log, given: Query, apply: ApplyBatch, options: unknown): Promise<void> {
  const query = validateQuery(given, "query");
  if (typeof apply !== "function") throw validate.wrongType("apply", "a function", apply);
  const checked = validate.options(options, PROJECT_OPTIONS);
  const { position, signal } = checked;
  const logId = await log.logId({ signal });
  if (position) await log.checkPosition(position, { signal });
  // The application's functions run outside the generator, so that their errors never cause a rebuild.
  for await (const step of steps(log, query, checked)) {
    await (step === "reset" ? checked.reset?.() : apply(step.entries, { logId, index: step.index }));
  }
}

/** What the application must do next. */
type Step = "reset" | { entries: Entry[]; index: number };

async function* steps(log: Log, query: Query, options: ProjectOptions): AsyncGenerator<Step> {
  const { position, reset, retainedOnly, until, signal } = options;
  const subscribe = (index: number) => log.subscribe(index + 1, { query, retainedOnly, until, signal, notices: true });
  let index = position?.index ?? 0;
  let subscription: Subscription | undefined;
  for (;;) {
    try {
      // The subscription comes before the reset: data that the log cannot rebuild must not be deleted.
      if (subscription) yield "reset";
      subscription ??= await subscribe(index);
      return yield* batches(log, subscription, index, options);
    } catch (error) {
      if (!reset || !hasReason(error, "COMPACTED")) throw error;
      warn(`the projection is out of date: ${messageOf(error)}`);
    } finally {
      await subscription?.close();
    }
    await sleep(REBUILD_DELAY, [signal]);
    index = 0;
    subscription = await retry({ deadline: Infinity, signals: [signal], shouldRetry: isReconnectable }, () => subscribe(0));
  }
}

async function* batches(log: Log, subscription: Subscription, start: number, options: ProjectOptions): AsyncGenerator<Step> {
  const { consumer, redactionMarkers, signal } = options;
  let index = start;
  let recorded = consumer === undefined ? 0 : await register(log.consumers, consumer, index === 0, { signal });
  for (;;) {
    const { entries, hasEnded } = await nextBatch(subscription);
    signal?.throwIfAborted();
    if (!redactionMarkers && entries.some((entry) => entry.redactionMarker)) {
      throw outOfDateError(
        "an erasure has redacted entries that the projection may have: rebuild it, or handle redaction markers",
      );
    }
    if (subscription.through > index) {
      index = subscription.through;
      yield { entries, index };
    }
    try {
      if (consumer !== undefined && recorded < index) recorded = await log.consumers.advance(consumer, index, { signal });
    } catch (error) {
      if (!isReconnectable(error)) throw error;
      warn(`the consumer will be advanced later: ${messageOf(error)}`);
    }
    if (hasEnded) return;
  }
}

/** The consumer's index. A rebuild moves it back to the log's start, so that what it had missed no longer counts. */
async function register(consumers: Consumers, name: string, isRebuild: boolean, options: RequestOptions): Promise<number> {
  const { index, created } = await consumers.register(name, options);
  if (created || !isRebuild) return index;
  try {
    return await consumers.seek(name, 0, options);
  } catch (error) {
    if (!(error instanceof CompactedError)) throw error;
    return await consumers.seek(name, error.firstIndex - 1, options);
  }
}

async function nextBatch(subscription: Subscription): Promise<{ entries: Entry[]; hasEnded: boolean }> {
  const entries: Entry[] = [];
  try {
    for (let deadline = now() + IDLE_INTERVAL; entries.length < BATCH_ENTRIES; ) {
      const { done, value } = await subscription.next({ timeout: Math.max(0, deadline - now()) });
      if (done) return { entries, hasEnded: true };
      if (entries.push(value) === 1) deadline = now() + LINGER;
    }
  } catch (error) {
    if (!hasReason(error, "DEADLINE")) throw error;
  }
  return { entries, hasEnded: false };
}
