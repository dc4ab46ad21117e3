/** Projections: batches of entries, each with the position to store. */
import type { Consumers } from "./consumers.js";
import type { RequestOptions } from "./context.js";
import type { Entry } from "./entry.js";
import { CompactedError, hasReason, isReconnectable, localError, messageOf, warn } from "./errors.js";
import { type Query, validateQuery } from "./query.js";
import { type SubscribeOptions, type Subscription, validateUntil } from "./subscription.js";
import * as validate from "./validate.js";
import { now } from "./wait.js";

const BATCH_ENTRIES = 500;
/** Milliseconds for which a batch waits for more entries after its first. */
const LINGER = 10;
/** Milliseconds after which a projection without matches checks whether its position has moved. */
const IDLE_INTERVAL = 1_000;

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
  /** Stops the projection, which then rejects with the signal's reason. */
  signal?: AbortSignal | undefined;
}

/** The parts of the client that a projection uses. */
interface Log {
  readonly consumers: Consumers;
  logId(options: RequestOptions): Promise<string>;
  subscribe(start: number, options: SubscribeOptions): Promise<Subscription>;
}

function validatePosition(value: unknown, name: string): Position {
  if (!validate.isRecord(value)) throw validate.wrongType(name, "{ logId, index }", value);
  return { logId: validate.string(value["logId"], `${name}.logId`), index: validate.integer(value["index"], `${name}.index`) };
}

const PROJECT_OPTIONS = {
  position: validatePosition,
  consumer: validate.string,
  retainedOnly: validate.boolean,
  until: validateUntil,
  signal: validate.abortSignal,
};

export async function project(
  log: Log,
  given: Query,
  apply: ApplyBatch,
  options: unknown,
  succession: (signal: AbortSignal | undefined) => Promise<readonly string[]>,
): Promise<void> {
  const query = validateQuery(given, "query");
  if (typeof apply !== "function") throw validate.wrongType("apply", "a function", apply);
  const { position, consumer, retainedOnly, until, signal } = validate.options(options, PROJECT_OPTIONS);
  const logId = await log.logId({ signal });
  if (position && position.logId !== logId && !(await succession(signal)).includes(position.logId)) {
    throw localError("OTHER_LOG", "the position belongs to another log: rebuild the projection");
  }
  let index = position?.index ?? 0;
  const subscription = await log.subscribe(index + 1, { query, retainedOnly, until, signal });
  try {
    let recorded = consumer === undefined ? 0 : await register(log.consumers, consumer, index === 0, { signal });
    for (;;) {
      const { entries, hasEnded } = await nextBatch(subscription);
      signal?.throwIfAborted();
      if (subscription.through > index) {
        index = subscription.through;
        await apply(entries, { logId, index });
      }
      try {
        if (consumer !== undefined && recorded < index) recorded = await log.consumers.advance(consumer, index, { signal });
      } catch (error) {
        if (!isReconnectable(error)) throw error;
        warn(`the consumer will be advanced later: ${messageOf(error)}`);
      }
      if (hasEnded) return;
    }
  } finally {
    await subscription.close();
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
