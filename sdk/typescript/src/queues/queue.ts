/** Work queues: the entries that match a query, leased to competing workers. Durations are milliseconds. */
import type { Channel } from "../connect.js";
import { CONSISTENCY_OPTIONS, type ConsistencyOptions, REQUEST_OPTIONS, type RequestOptions } from "../context.js";
import { decodeEntry, type Entry } from "../entry.js";
import { decodeQuery, encodeQuery, type Query, validateQuery } from "../query.js";
import * as validate from "../validate.js";
import { now } from "../wait.js";
import { fromMilliseconds, toDate, toMilliseconds, toNumber } from "../wire/codec.js";
import type * as wire from "../wire/messages.js";
import { decodeJobs, Job, MAX_JOBS, shortenError } from "./job.js";
import { type Handler, Worker } from "./worker.js";

/** How long one request waits for a job; well below the timeout of an attempt. */
const WAIT_ROUND = 5_000;

/** The configuration of a queue. Durations are milliseconds. */
export interface QueueConfig {
  /** The entries that are jobs. It cannot be changed. */
  query: Query;
  /** How long a worker has for a job unless it extends the lease: 1 s to 24 h; by default 30 s. */
  lease: number;
  /** A job becomes a dead letter when this many attempts have failed or timed out; by default 5. */
  maxAttempts: number;
  /** The delay after the first failed attempt, doubled after each further one; by default 1 s. */
  backoff: number;
  /** The longest such delay; by default 10 minutes. */
  maxBackoff: number;
  /** A tag prefix. Jobs with the same tag of this prefix are leased one at a time, oldest first. It cannot be changed. */
  orderBy: string;
  /** How many unfinished jobs the queue tracks at once; by default 1,000. It can only be raised. */
  maxInFlight: number;
  /** With this many dead letters the queue takes no new jobs; by default 1,000. It can only be raised. */
  maxDeadLetters: number;
}

/** The options of `Queue.create`. */
export type CreateQueueOptions = RequestOptions & {
  [K in Exclude<keyof QueueConfig, "query">]?: QueueConfig[K] | undefined;
} & {
  /** Only entries after this index are jobs; by default all that the log has. An update ignores it. */
  after?: number | undefined;
};

/** A queue and its state. */
export interface QueueInfo {
  name: string;
  config: QueueConfig;
  /** The number of unfinished jobs, with leased and delayed ones, without dead letters; counted up to about 1,000,000. */
  backlog: number;
  /** The number of jobs that workers have. */
  leased: number;
  /** The number of jobs that wait for a retry. */
  delayed: number;
  deadLetters: number;
  /** The number of jobs that were acknowledged since the queue was created. */
  acknowledged: number;
  /** Every matching entry up to this index is tracked or finished. */
  scanned: number;
  /** The index of the oldest unfinished job; 0 if there is none. */
  oldestIndex: number;
  /** The time of that job's entry. */
  oldestTime: Date | undefined;
  /** Why the queue takes no new jobs, and what to do; empty if it does. */
  stalled: string;
}

/** A job that failed permanently. */
export interface DeadLetter {
  entry: Entry;
  /** The number of times it was delivered. */
  attempts: number;
  /** The last error. */
  error: string;
}

/** The options of `Queue.work`. */
export interface WorkOptions {
  /** How many handlers run at once; by default 1. */
  concurrency?: number | undefined;
  /** Stops the worker: it starts no more jobs, and resolves when the running handlers have finished. */
  signal?: AbortSignal | undefined;
}

/** The options of `Queue.claim`. The timeout includes the wait; by default it is `wait` plus the client's. */
export interface ClaimOptions extends RequestOptions {
  /** The maximum number of jobs, up to 1,000; by default 1. */
  max?: number | undefined;
  /** Milliseconds to wait if there is no job; by default 0. */
  wait?: number | undefined;
}

/** Jobs to settle, or their receipts: one, or up to 1,000. */
export type Receipts = Job | string | readonly (Job | string)[];

function countUpTo(max: number): validate.Validator<number> {
  return (value, name) => {
    const count = validate.positiveInteger(value, name);
    if (count > max) throw new RangeError(`${name} must be at most ${max}, not ${count}`);
    return count;
  };
}

const count = countUpTo(2 ** 32 - 1);
const duration: validate.Validator<wire.Duration> = (value, name) => fromMilliseconds(validate.positiveDuration(value, name));
const delay: validate.Validator<wire.Duration> = (value, name) => fromMilliseconds(validate.duration(value, name));
const error: validate.Validator<string> = (value, name) => shortenError(validate.string(value, name));
const receipt: validate.Validator<string> = (value, name) =>
  value instanceof Job ? value.receipt : validate.string(value, name);

const CREATE_OPTIONS = {
  ...REQUEST_OPTIONS,
  lease: duration,
  maxAttempts: count,
  backoff: duration,
  maxBackoff: duration,
  orderBy: validate.string,
  maxInFlight: count,
  maxDeadLetters: count,
  after: validate.integer,
};
const CLAIM_OPTIONS = { ...REQUEST_OPTIONS, max: countUpTo(MAX_JOBS), wait: validate.duration };
const WORK_OPTIONS = { concurrency: validate.positiveInteger, signal: validate.abortSignal };

/**
 * A work queue. Each entry that matches its query is a job, which is delivered at least once. The log is not trimmed past an
 * unfinished job or a dead letter. If the queue does not exist, requests fail with `UNKNOWN_QUEUE`.
 */
export class Queue {
  /** 1 to 253 bytes. */
  readonly name: string;
  readonly #channel: Channel;

  /** @internal */
  constructor(channel: Channel, name: string) {
    this.#channel = channel;
    this.name = validate.string(name, "name");
  }

  /**
   * Creates the queue, or updates it, and resolves to whether this request created it. Fails with `QUEUE_EXISTS` if the queue has
   * another `query` or `orderBy`.
   */
  async create(query: Query, options?: CreateQueueOptions): Promise<boolean> {
    const { timeout, signal, after = null, ...rest } = validate.options(options, CREATE_OPTIONS);
    const request = { name: this.name, config: { query: encodeQuery(validateQuery(query, "query")), ...rest }, after };
    return (await this.#channel.request("Queues/Create", request, { timeout, signal })).created ?? false;
  }

  /**
   * Calls `handler` for each job, and extends the leases meanwhile; the handler must therefore not block the event loop.
   *
   * A job is acknowledged when the handler returns or resolves. After a PermanentError it becomes a dead letter; after any other
   * error it is retried, and the process emits a warning. To have a result in the log exactly once, append it with `ack: job`.
   * If the error is that of an append which the log could not take, as on a full disk, the job has not used an attempt.
   *
   * It waits for a cluster that is unavailable, and rejects with other errors, such as `UNKNOWN_QUEUE`.
   */
  async work(handler: Handler, options?: WorkOptions): Promise<void> {
    if (typeof handler !== "function") throw validate.wrongType("handler", "a function", handler);
    const { concurrency = 1, signal } = validate.options(options, WORK_OPTIONS);
    await new Worker(this.#channel, this.name, handler, signal).run(concurrency);
  }

  /** Leases jobs, oldest first; none if the wait has passed. If a response is lost, its jobs return when their leases expire. */
  async claim(options?: ClaimOptions): Promise<Job[]> {
    const { context } = this.#channel;
    const { max = 1, wait = 0, timeout = wait + context.timeout, signal } = validate.options(options, CLAIM_OPTIONS);
    const [end, deadline] = [now() + Math.min(wait, 0.9 * timeout), now() + timeout];
    for (;;) {
      const request = { name: this.name, max, wait: fromMilliseconds(Math.max(Math.min(end - now(), WAIT_ROUND), 0)) };
      const response = await this.#channel.request("Queues/Claim", request, { timeout: deadline - now(), signal });
      if (response.jobs?.length || now() >= end) return decodeJobs(context, this.name, response);
    }
  }

  /**
   * Finishes jobs. Like `retry`, `extend` and `deadLetter`, it resolves to the receipts that had no effect: their jobs were claimed
   * again or already settled, perhaps by an earlier attempt of this request.
   */
  async ack(jobs: Receipts, options?: RequestOptions): Promise<string[]> {
    return this.#settle(jobs, { ack: {} }, validate.options(options, REQUEST_OPTIONS));
  }

  /**
   * Makes jobs available again after `delay`, by default the queue's backoff. A job that has used its attempts becomes a dead
   * letter, with the first 256 bytes of `error`.
   */
  async retry(
    jobs: Receipts,
    options?: RequestOptions & { delay?: number | undefined; error?: string | undefined },
  ): Promise<string[]> {
    const { timeout, signal, ...retry } = validate.options(options, { ...REQUEST_OPTIONS, delay, error });
    return this.#settle(jobs, { retry }, { timeout, signal });
  }

  /** Restarts the leases of jobs, for `lease` or the queue's. */
  async extend(jobs: Receipts, options?: RequestOptions & { lease?: number | undefined }): Promise<string[]> {
    const { timeout, signal, ...extend } = validate.options(options, { ...REQUEST_OPTIONS, lease: duration });
    return this.#settle(jobs, { extend }, { timeout, signal });
  }

  /** Turns jobs into dead letters, with the first 256 bytes of `error`. */
  async deadLetter(jobs: Receipts, options?: RequestOptions & { error?: string | undefined }): Promise<string[]> {
    const { timeout, signal, ...deadLetter } = validate.options(options, { ...REQUEST_OPTIONS, error });
    return this.#settle(jobs, { deadLetter }, { timeout, signal });
  }

  async #settle(jobs: Receipts, action: wire.SettleRequest, options: RequestOptions): Promise<string[]> {
    const receipts = validate.array(Array.isArray(jobs) ? jobs : [jobs], "jobs", receipt);
    if (receipts.length === 0) return [];
    return (await this.#channel.request("Queues/Settle", { name: this.name, receipts, ...action }, options)).lost ?? [];
  }

  /** The queue's configuration and state. */
  async get(options?: ConsistencyOptions): Promise<QueueInfo> {
    const { consistency, ...rest } = validate.options(options, CONSISTENCY_OPTIONS);
    const request = { name: this.name, consistency: this.#channel.context.encodeConsistency(consistency) };
    return decodeQueue((await this.#channel.request("Queues/Get", request, rest)).queue ?? {});
  }

  /** Deletes the queue with its dead letters, if it exists. The entries stay in the log. */
  async delete(options?: RequestOptions): Promise<void> {
    await this.#channel.request("Queues/Delete", { name: this.name }, validate.options(options, REQUEST_OPTIONS));
  }

  /** All dead letters, oldest first. The timeout applies to each page. */
  async deadLetters(options?: ConsistencyOptions): Promise<DeadLetter[]> {
    const { consistency, ...rest } = validate.options(options, CONSISTENCY_OPTIONS);
    const request = { name: this.name, limit: MAX_JOBS, consistency: this.#channel.context.encodeConsistency(consistency) };
    const letters: DeadLetter[] = [];
    for (;;) {
      const after = letters.at(-1)?.entry.index ?? 0;
      const page = (await this.#channel.request("Queues/ListDeadLetters", { ...request, after }, rest)).deadLetters;
      if (!page?.length) return letters;
      for (const { entry, attempts, error } of page) {
        letters.push({ entry: decodeEntry(entry ?? {}), attempts: attempts ?? 0, error: error ?? "" });
      }
    }
  }

  /**
   * Turns the dead letters at these indexes (at most 1,000) back into jobs, with no attempts counted. Resolves to their number;
   * after a retry, to that of the last attempt.
   */
  requeue(indexes: readonly number[] | "all", options?: RequestOptions): Promise<number> {
    return this.#select("Queues/Requeue", indexes, options);
  }

  /** Removes the dead letters at these indexes (at most 1,000). Resolves to their number, as `requeue` does. */
  discard(indexes: readonly number[] | "all", options?: RequestOptions): Promise<number> {
    return this.#select("Queues/Discard", indexes, options);
  }

  async #select(method: "Queues/Requeue" | "Queues/Discard", given: unknown, options: unknown): Promise<number> {
    const all = given === "all";
    const indexes = all ? [] : validate.array(given, "indexes", validate.integer);
    const checked = validate.options(options, REQUEST_OPTIONS);
    if (!all && indexes.length === 0) return 0;
    return (await this.#channel.request(method, { name: this.name, indexes, all }, checked)).count ?? 0;
  }
}

export async function listQueues(channel: Channel, options: unknown): Promise<QueueInfo[]> {
  const { consistency, ...rest } = validate.options(options, CONSISTENCY_OPTIONS);
  const request = { consistency: channel.context.encodeConsistency(consistency) };
  return ((await channel.request("Queues/List", request, rest)).queues ?? []).map(decodeQueue);
}

function decodeQueue(queue: wire.Queue): QueueInfo {
  const config = queue.config ?? {};
  return {
    name: queue.name ?? "",
    config: {
      query: decodeQuery(config.query),
      lease: toMilliseconds(config.lease ?? {}),
      maxAttempts: config.maxAttempts ?? 0,
      backoff: toMilliseconds(config.backoff ?? {}),
      maxBackoff: toMilliseconds(config.maxBackoff ?? {}),
      orderBy: config.orderBy ?? "",
      maxInFlight: config.maxInFlight ?? 0,
      maxDeadLetters: config.maxDeadLetters ?? 0,
    },
    backlog: toNumber(queue.backlog),
    leased: queue.leased ?? 0,
    delayed: queue.delayed ?? 0,
    deadLetters: queue.deadLetters ?? 0,
    acknowledged: toNumber(queue.acknowledged),
    scanned: toNumber(queue.scanned),
    oldestIndex: toNumber(queue.oldestIndex),
    oldestTime: queue.oldestTime ? toDate(queue.oldestTime) : undefined,
    stalled: queue.stalled ?? "",
  };
}
