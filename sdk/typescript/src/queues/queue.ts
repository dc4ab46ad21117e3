/** Work queues: the entries that match a query, leased to competing workers. Durations are milliseconds. */
import type { Channel } from "../connect.js";
import { CONSISTENCY_OPTIONS, type ConsistencyOptions, REQUEST_OPTIONS, type RequestOptions } from "../context.js";
import { decodeQuery, encodeQuery, type OwnedQuery, type Query, validateQuery } from "../query.js";
import * as validate from "../validate.js";
import { fromMilliseconds, toDate, toMilliseconds, toNumber } from "../wire/codec.js";
import type * as wire from "../wire/messages.js";
import {
  decodeJobInfo,
  JOB_OUTCOMES,
  JOB_STATES,
  Job,
  type JobInfo,
  type JobOutcome,
  type JobState,
  MAX_JOBS,
  shortenError,
  validateIndexes,
} from "./job.js";
import { QueueSet } from "./set.js";
import { declarationsOf, declare } from "./sources.js";

/** The configuration of a queue. Durations are milliseconds. */
export interface QueueConfig {
  /** The entries that are jobs. Only `Queue.update` narrows it. */
  query: Query;
  /** How long a worker has for a job unless it extends the lease: 1 s to 24 h; by default 30 s. */
  lease: number;
  /** A job becomes a dead letter when this many attempts have failed or timed out; by default 30. */
  maxAttempts: number;
  /** The delay after the first failed attempt, doubled after each further one; by default 1 s. */
  backoff: number;
  /** The longest such delay; by default 10 minutes. */
  maxBackoff: number;
  /** A tag prefix. Jobs with the same tag of this prefix are a group, and groups take turns. Only a seek changes it; "" is none. */
  orderBy: string;
  /** How many jobs of one group are leased or retrying at once; by default 1. Only with 1 do they run in order. */
  maxPerGroup: number;
  /** The type of the entry that the log appends to a job's streams when it becomes a dead letter; by default "", for none. */
  deadLetterType: string;
  /** How many jobs are leased or prefetched at once; by default 1,000. */
  maxInFlight: number;
  /** With this many dead letters the queue takes no new jobs; by default 65,536. */
  maxDeadLetters: number;
  /** The age at which a dead letter is removed: 1 s to 365 days. 0, the default, keeps it. Not with `onDeadLetter: "block"`. */
  deadLetterTtl: number;
  /** The longest run of one attempt: 1 s to 30 days; by default 1 hour. */
  jobTimeout: number;
  /** How many jobs all workers together have at once. 0, the default, is no limit. */
  maxLeased: number;
  /** How many jobs are leased per second. 0, the default, is no limit. */
  rate: number;
  /** Whether an ordered group continues after a dead letter, the default, or waits for it. */
  onDeadLetter: "continue" | "block";
  /** Whether a job runs, without its payload, after an erasure has redacted its entry. By default it is cancelled. */
  runRedacted: boolean;
}

/** By their numbers in `synod.v1.OnDeadLetter`. */
const ON_DEAD_LETTER = [undefined, "continue", "block"] as const;

/** The options of `Queue.update`. Those that are omitted keep their values. */
export type UpdateQueueOptions = RequestOptions & { [K in keyof QueueConfig]?: QueueConfig[K] | undefined } & {
  /** Seeks: the jobs become the matches after this index, including finished ones. The queue must be paused, with no leased job. */
  after?: number | undefined;
};

/** The options of `Queue.create`. */
export type CreateQueueOptions = Omit<UpdateQueueOptions, "query" | "after"> & {
  /** Only entries after this index are jobs; by default all that the log has. In an existing queue, it is for the added query. */
  after?: number | undefined;
};

/** A queue and its state. */
export interface QueueInfo {
  name: string;
  config: QueueConfig;
  /** The number of unfinished jobs, without dead letters and scheduled jobs; counted up to about 1,000,000. */
  backlog: number;
  /** The number of jobs that workers have. */
  leased: number;
  /** The number of jobs that wait for a retry, or are snoozed. */
  retrying: number;
  deadLetters: number;
  /** The number of dead letters that have expired since the queue was created. */
  expiredDeadLetters: number;
  /** The number of jobs that were acknowledged since the queue was created. */
  acknowledged: number;
  /** Every matching entry up to this index is tracked or finished. */
  scanned: number;
  /** The index of the oldest unfinished job; 0 if there is none. */
  oldestIndex: number;
  /** The time of that job's entry. */
  oldestTime: Date | undefined;
  /** Why the queue takes no new jobs or some have no worker, and what to do; empty if all is well. */
  stalled: string;
  paused: boolean;
  /** The number of jobs that are not due yet, counted like `backlog`. */
  scheduled: number;
  /** The number of jobs that were cancelled since the queue was created. */
  cancelled: number;
  /** Whether `backlog` and `scheduled` are estimates. */
  estimated: boolean;
  /** The outcomes of the jobs before this index are unknown. */
  outcomesFrom: number;
  /** The number of records of replicated state that it uses. */
  records: number;
  /** At this number of records it takes no new jobs. It depends on what other queues use. */
  recordLimit: number;
}

/** The options of `Queue.cancel` and `Queue.retry`. */
export interface ChangeJobsOptions extends RequestOptions {
  /** Change only those of the jobs that are in this state. The log checks that as it changes them. */
  ifState?: JobState | undefined;
}

/** The options of `Queue.cancelAllDead` and `Queue.retryAllDead`. */
export interface AllDeadOptions extends RequestOptions {
  /** Fail with `CONFLICT/QUEUE`, and change nothing, if the queue has more dead letters than this. */
  ifAtMost?: number | undefined;
}

/** The options of `Queue.jobs`. The timeout applies to each page. */
export interface ListJobsOptions extends ConsistencyOptions {
  /** List only the jobs in this state. */
  state?: JobState | undefined;
  /** List only the jobs with this tag. */
  stream?: string | undefined;
  /** List the jobs after this index. */
  after?: number | undefined;
  /** The maximum number of jobs; by default all. A shorter list is complete. */
  limit?: number | undefined;
}

/** Jobs to settle, or their receipts: one, or up to 1,000. */
export type Receipts = Job | string | readonly (Job | string)[];

const count = validate.countUpTo(2 ** 32 - 1);
const duration: validate.Validator<wire.Duration> = (value, name) => fromMilliseconds(validate.positiveDuration(value, name));
const delay: validate.Validator<wire.Duration> = (value, name) => fromMilliseconds(validate.duration(value, name));
const error: validate.Validator<string> = (value, name) => shortenError(validate.string(value, name));
const receipt: validate.Validator<string> = (value, name) =>
  value instanceof Job ? value.receipt : validate.string(value, name);

const longDuration: validate.Validator<wire.Duration> = (value, name) =>
  fromMilliseconds(validate.longDuration(value, name) || validate.positiveDuration(value, name));
const ttl: validate.Validator<wire.Duration> = (value, name) => fromMilliseconds(validate.longDuration(value, name));

const CONFIG_OPTIONS = {
  ...REQUEST_OPTIONS,
  lease: duration,
  maxAttempts: count,
  backoff: duration,
  maxBackoff: duration,
  orderBy: validate.string,
  maxPerGroup: count,
  deadLetterType: validate.string,
  maxInFlight: count,
  maxDeadLetters: count,
  deadLetterTtl: ttl,
  jobTimeout: longDuration,
  maxLeased: validate.countUpTo(2 ** 32 - 1, 0),
  rate: validate.number,
  onDeadLetter: validate.enumeration(ON_DEAD_LETTER),
  runRedacted: validate.boolean,
};
const CREATE_OPTIONS = { ...CONFIG_OPTIONS, after: validate.integer };
const UPDATE_OPTIONS = { ...CREATE_OPTIONS, query: validateQuery };
const CHANGE_OPTIONS = { ...REQUEST_OPTIONS, ifState: validate.enumeration(JOB_STATES) };
const ALL_DEAD_OPTIONS = { ...REQUEST_OPTIONS, ifAtMost: validate.integer };
const LIST_OPTIONS = {
  ...CONSISTENCY_OPTIONS,
  state: validate.enumeration(JOB_STATES),
  stream: validate.string,
  after: validate.integer,
  limit: validate.integer,
};

/**
 * A work queue. Each entry that matches its query is a job, which is delivered at least once. The log is not trimmed past an
 * unfinished job or a dead letter. If the queue does not exist, requests fail with `NOT_FOUND/QUEUE`.
 */
export class Queue extends QueueSet {
  /** 1 to 253 bytes. */
  readonly name: string;
  readonly #channel: Channel;

  /** @internal */
  constructor(channel: Channel, name: string) {
    super(channel, [validate.string(name, "name")]);
    this.#channel = channel;
    this.name = name;
  }

  /**
   * Creates the queue, or adds `query` to its own and sets the given options. Resolves to whether this request created it. Fails
   * with `CONFLICT/QUEUE` if the queue has another `orderBy`. Without `after`, it also does if a new queue would repeat the
   * finished jobs of another, or if the log has entries of an added type.
   *
   * From then on, this client claims only the jobs that match a query with which it has created the queue.
   */
  async create(query: Query, options?: CreateQueueOptions): Promise<boolean> {
    const { timeout, signal, after = null, jobTimeout = null, ...rest } = validate.options(options, CREATE_OPTIONS);
    const config = { ...encodeFilter(validateQuery(query, "query")), timeout: jobTimeout, ...rest };
    const request = { name: this.name, config, after };
    const { created } = await this.#channel.request("Queues/CreateQueue", request, { timeout, signal });
    declare(this.#channel, this.name, config.query ?? {});
    return created ?? false;
  }

  /** Changes the given options. A new `query` applies to the entries that are appended later. */
  async update(options: UpdateQueueOptions): Promise<void> {
    const { timeout, signal, after = null, query, jobTimeout = null, ...rest } = validate.options(options, UPDATE_OPTIONS);
    const config = { ...(query ? encodeFilter(query) : {}), timeout: jobTimeout, ...rest };
    // No other option may be given as a zero that the member would take for "unchanged".
    const updateMask = rest.orderBy === undefined ? [] : ["order_by"];
    await this.#channel.request("Queues/UpdateQueue", { name: this.name, config, after, updateMask }, { timeout, signal });
  }

  /** Lets a queue that has exceeded its grant's retention hold continue with the jobs that are left. */
  async skipExpired(options?: RequestOptions): Promise<void> {
    const checked = validate.options(options, REQUEST_OPTIONS);
    await this.#channel.request("Queues/UpdateQueue", { name: this.name, skipExpired: true }, checked);
  }

  /** Stops the delivery of jobs to all workers. Running jobs can finish. */
  async pause(options?: RequestOptions): Promise<void> {
    await this.#channel.request(
      "Queues/UpdateQueue",
      { name: this.name, paused: true },
      validate.options(options, REQUEST_OPTIONS),
    );
  }

  /** Undoes `pause`. */
  async resume(options?: RequestOptions): Promise<void> {
    await this.#channel.request(
      "Queues/UpdateQueue",
      { name: this.name, paused: false },
      validate.options(options, REQUEST_OPTIONS),
    );
  }

  /**
   * Finishes jobs. Like `fail`, `extend` and `deadLetter`, it resolves to the receipts that had no effect: their jobs were claimed
   * again or already settled, perhaps by an earlier attempt of this request.
   */
  async ack(jobs: Receipts, options?: RequestOptions): Promise<string[]> {
    return this.#settle(jobs, { ack: {} }, validate.options(options, REQUEST_OPTIONS));
  }

  /**
   * Fails the attempts. The jobs are available again after `delay`, by default the queue's backoff. A job that has used its
   * attempts becomes a dead letter, with up to 256 bytes of `error`.
   */
  async fail(
    jobs: Receipts,
    options?: RequestOptions & { delay?: number | undefined; error?: string | undefined },
  ): Promise<string[]> {
    const { timeout, signal, ...fail } = validate.options(options, { ...REQUEST_OPTIONS, delay, error });
    return this.#settle(jobs, { fail }, { timeout, signal });
  }

  /** Restarts the leases of jobs, for `lease` or the queue's. */
  async extend(jobs: Receipts, options?: RequestOptions & { lease?: number | undefined }): Promise<string[]> {
    const { timeout, signal, ...extend } = validate.options(options, { ...REQUEST_OPTIONS, lease: duration });
    return this.#settle(jobs, { extend }, { timeout, signal });
  }

  /** Makes jobs available again at once, without using an attempt. */
  async release(jobs: Receipts, options?: RequestOptions): Promise<string[]> {
    return this.#settle(jobs, { release: {} }, validate.options(options, REQUEST_OPTIONS));
  }

  /** Like `release`, but the jobs are available again only after so many milliseconds, up to 24 hours. */
  async snooze(jobs: Receipts, milliseconds: number, options?: RequestOptions): Promise<string[]> {
    return this.#settle(
      jobs,
      { release: { delay: delay(milliseconds, "the delay") } },
      validate.options(options, REQUEST_OPTIONS),
    );
  }

  /** Turns jobs into dead letters, with up to 256 bytes of `error`. */
  async deadLetter(jobs: Receipts, options?: RequestOptions & { error?: string | undefined }): Promise<string[]> {
    const { timeout, signal, ...deadLetter } = validate.options(options, { ...REQUEST_OPTIONS, error });
    return this.#settle(jobs, { deadLetter }, { timeout, signal });
  }

  async #settle(jobs: Receipts, action: wire.SettleRequest, options: RequestOptions): Promise<string[]> {
    const receipts = validate.array(Array.isArray(jobs) ? jobs : [jobs], "jobs", receipt);
    if (receipts.length === 0) return [];
    return (await this.#channel.request("Queues/Settle", { queue: this.name, receipts, ...action }, options)).lost ?? [];
  }

  /** The queue's configuration and state. */
  async get(options?: ConsistencyOptions): Promise<QueueInfo> {
    const { consistency, ...rest } = validate.options(options, CONSISTENCY_OPTIONS);
    const request = { name: this.name, consistency: this.#channel.context.encodeConsistency(consistency) };
    return decodeQueue((await this.#channel.request("Queues/GetQueue", request, rest)).queue ?? {});
  }

  /** Deletes the queue with its dead letters, if it exists. The entries stay in the log. */
  async delete(options?: RequestOptions): Promise<void> {
    await this.#channel.request("Queues/DeleteQueue", { name: this.name }, validate.options(options, REQUEST_OPTIONS));
    declarationsOf(this.#channel).delete(this.name);
  }

  /** Unfinished jobs and dead letters, by index. A long list is not one view of the queue. */
  async jobs(options?: ListJobsOptions): Promise<JobInfo[]> {
    const {
      state = 0,
      stream = null,
      after = 0,
      limit = Infinity,
      consistency,
      ...rest
    } = validate.options(options, LIST_OPTIONS);
    if (stream === "") throw new RangeError("stream must not be empty");
    const request = {
      queue: this.name,
      state,
      stream,
      after,
      limit,
      consistency: this.#channel.context.encodeConsistency(consistency),
    };
    const jobs: JobInfo[] = [];
    while (jobs.length < limit) {
      request.limit = Math.min(limit - jobs.length, MAX_JOBS);
      const page = await this.#channel.request("Queues/ListJobs", request, rest);
      jobs.push(...(page.jobs ?? []).map(decodeJobInfo));
      request.after = toNumber(page.next);
      if (request.after === 0) break;
    }
    return jobs;
  }

  /** The job at an index; undefined if it has finished or was cancelled, or if the entry is no job of this queue. */
  async job(index: number, options?: ConsistencyOptions): Promise<JobInfo | undefined> {
    const { consistency, ...rest } = validate.options(options, CONSISTENCY_OPTIONS);
    const request = {
      queue: this.name,
      index: validate.integer(index, "index"),
      consistency: this.#channel.context.encodeConsistency(consistency),
    };
    const { job } = await this.#channel.request("Queues/GetJob", request, rest);
    return job ? decodeJobInfo(job) : undefined;
  }

  /** How the job at an index has ended; undefined if it is unfinished, or if the entry is no job of this queue. */
  async outcome(index: number, options?: ConsistencyOptions): Promise<JobOutcome | undefined> {
    const { consistency, ...rest } = validate.options(options, CONSISTENCY_OPTIONS);
    const request = {
      queue: this.name,
      index: validate.integer(index, "index"),
      consistency: this.#channel.context.encodeConsistency(consistency),
    };
    const { outcome } = await this.#channel.request("Queues/GetJob", request, rest);
    return outcome ? (JOB_OUTCOMES[outcome] ?? "unknown") : undefined;
  }

  /**
   * Cancels the unfinished jobs and dead letters at these indexes (at most 1,000). A running job loses its lease, which its handler
   * learns at the next extension. Resolves to the number that the last attempt of this request changed.
   */
  cancel(indexes: readonly number[], options?: ChangeJobsOptions): Promise<number> {
    return this.#change("Queues/CancelJobs", indexes, options);
  }

  /** Removes all dead letters, so that they no longer hold back trimming. Resolves to their number. */
  cancelAllDead(options?: AllDeadOptions): Promise<number> {
    return this.#changeAllDead("Queues/CancelJobs", options);
  }

  /**
   * Makes the scheduled, retrying and dead jobs at these indexes (at most 1,000) available now. A dead one starts again with no
   * attempts counted. Resolves to their number, as `cancel` does.
   */
  retry(indexes: readonly number[], options?: ChangeJobsOptions): Promise<number> {
    return this.#change("Queues/RetryJobs", indexes, options);
  }

  /** Like `retry`, for all dead letters. */
  retryAllDead(options?: AllDeadOptions): Promise<number> {
    return this.#changeAllDead("Queues/RetryJobs", options);
  }

  async #change(method: "Queues/CancelJobs" | "Queues/RetryJobs", given: unknown, options: unknown): Promise<number> {
    const indexes = validateIndexes(given, "indexes");
    const { ifState: state, ...rest } = validate.options(options, CHANGE_OPTIONS);
    if (indexes.length === 0) return 0;
    const selection = state === undefined ? { indexes } : { inState: { indexes, state } };
    return (await this.#channel.request(method, { queue: this.name, ...selection }, rest)).count ?? 0;
  }

  async #changeAllDead(method: "Queues/CancelJobs" | "Queues/RetryJobs", options: unknown): Promise<number> {
    const { ifAtMost, ...rest } = validate.options(options, ALL_DEAD_OPTIONS);
    const selection = ifAtMost === undefined ? { allDead: true } : { allDeadIfAtMost: Math.min(ifAtMost, 2 ** 32 - 1) };
    return (await this.#channel.request(method, { queue: this.name, ...selection }, rest)).count ?? 0;
  }
}

export async function listQueues(channel: Channel, options: unknown): Promise<QueueInfo[]> {
  const { consistency, ...rest } = validate.options(options, CONSISTENCY_OPTIONS);
  const request = { consistency: channel.context.encodeConsistency(consistency) };
  return ((await channel.request("Queues/ListQueues", request, rest)).queues ?? []).map(decodeQueue);
}

function encodeFilter(given: OwnedQuery): wire.QueueConfig {
  const query = encodeQuery(given);
  return { query, allEntries: !query.items?.length };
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
      maxPerGroup: config.maxPerGroup || 1,
      deadLetterType: config.deadLetterType ?? "",
      maxInFlight: config.maxInFlight ?? 0,
      maxDeadLetters: config.maxDeadLetters ?? 0,
      deadLetterTtl: toMilliseconds(config.deadLetterTtl ?? {}),
      jobTimeout: toMilliseconds(config.timeout ?? {}),
      maxLeased: config.maxLeased ?? 0,
      rate: config.rate ?? 0,
      onDeadLetter: ON_DEAD_LETTER[config.onDeadLetter ?? 0] ?? "continue",
      runRedacted: config.runRedacted ?? false,
    },
    backlog: toNumber(queue.backlog),
    leased: queue.leased ?? 0,
    retrying: queue.retrying ?? 0,
    estimated: queue.estimated ?? false,
    outcomesFrom: toNumber(queue.outcomesFrom),
    records: queue.records ?? 0,
    recordLimit: queue.recordLimit ?? 0,
    deadLetters: queue.deadLetters ?? 0,
    expiredDeadLetters: toNumber(queue.expiredDeadLetters),
    acknowledged: toNumber(queue.acknowledged),
    scanned: toNumber(queue.scanned),
    oldestIndex: toNumber(queue.oldestIndex),
    oldestTime: queue.oldestTime ? toDate(queue.oldestTime) : undefined,
    stalled: queue.stalled ?? "",
    paused: queue.paused ?? false,
    scheduled: toNumber(queue.scheduled),
    cancelled: toNumber(queue.cancelled),
  };
}
