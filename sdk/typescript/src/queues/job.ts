/** The jobs of a queue. */
import { hostname } from "node:os";
import type { Context } from "../context.js";
import { decodeEntry, type Entry } from "../entry.js";
import * as validate from "../validate.js";
import { toDate, toMilliseconds } from "../wire/codec.js";
import type * as wire from "../wire/messages.js";

/** The maximum number of receipts in a request, and of jobs in a response. */
export const MAX_JOBS = 1_000;
/** What a list of jobs shows as their worker: the host's name, which in a pod is the pod's. */
export const WORKER_NAME = hostname()
  .replace(/[^ -~]/g, "?")
  .slice(0, 64);

/** An entry that a queue has leased to this client. */
export class Job {
  /** The queue's name. */
  readonly queue: string;
  readonly entry: Entry;
  /** 1 for the first delivery, then one more each. */
  readonly attempt: number;
  /** Whether one of the entry's streams was deleted or has expired since the append. A stream of that name is now a new one. */
  readonly streamEnded: boolean;
  /** An opaque fencing token that settles this attempt. It is valid until the job is settled or claimed again. */
  readonly receipt: string;
  /** The length of the lease, in milliseconds. */
  readonly lease: number;
  /** The queue's `jobTimeout`: no extension lasts beyond it. */
  readonly timeout: number;
  readonly #lost = new AbortController();
  /** The appends with this job as `ack` that are in flight. */
  readonly #pendingAcks = new Set<Promise<unknown>>();
  #isAcked = false;

  /** @internal */
  constructor({ entry, attempt, receipt, streamEnded }: wire.Job, claim: wire.ClaimResponse) {
    this.queue = claim.queue ?? "";
    this.entry = decodeEntry(entry ?? {});
    this.attempt = attempt ?? 0;
    this.streamEnded = streamEnded ?? false;
    this.receipt = receipt ?? "";
    this.lease = toMilliseconds(claim.lease ?? {});
    this.timeout = toMilliseconds(claim.timeout ?? {});
  }

  /** `Queue.work` aborts it when the job is cancelled or times out, or its lease is lost or about to expire. The handler must stop. */
  get signal(): AbortSignal {
    return this.#lost.signal;
  }

  /** @internal */
  abort(reason: Error): void {
    this.#lost.abort(reason);
  }

  /** @internal */
  trackAck(append: Promise<unknown>): void {
    const end = (hasSucceeded: boolean): void => {
      this.#isAcked ||= hasSucceeded;
      this.#pendingAcks.delete(append);
    };
    this.#pendingAcks.add(append);
    append.then(
      () => end(true),
      () => end(false),
    );
  }

  /**
   * Waits for the appends in flight that acknowledge it, and returns their errors unless one has succeeded.
   * @internal
   */
  async waitForAcks(): Promise<unknown[]> {
    const results = await Promise.allSettled(this.#pendingAcks);
    return this.#isAcked ? [] : results.flatMap((result) => (result.status === "rejected" ? [result.reason] : []));
  }

  /** @internal */
  get isAcked(): boolean {
    return this.#isAcked;
  }

  /** @internal */
  get mayBeAcked(): boolean {
    return this.#isAcked || this.#pendingAcks.size > 0;
  }
}

export function decodeJobs(context: Context, claim: wire.ClaimResponse): Job[] {
  const result = (claim.jobs ?? []).map((job) => new Job(job, claim));
  for (const { entry } of result) context.observeIndex(entry.index);
  return result;
}

export function validateAck(value: unknown, name: string): Job[] {
  const jobs: unknown[] = Array.isArray(value) ? [...value] : [value];
  if (!jobs.every((job) => job instanceof Job)) throw validate.wrongType(name, "a Job or an array of them", value);
  if (jobs.length === 0 || jobs.length > MAX_JOBS || jobs.some(({ queue }) => queue !== jobs[0]?.queue)) {
    throw new RangeError(`${name} must have 1 to ${MAX_JOBS} jobs, all of one queue`);
  }
  return jobs;
}

const ERROR_END_LENGTH = 4096;

/** Both ends of a long error message. The member chooses the lines to keep. */
export function shortenError(message: string): string {
  const rest = message.slice(ERROR_END_LENGTH);
  return (message.slice(0, ERROR_END_LENGTH) + rest.slice(-ERROR_END_LENGTH)).toWellFormed();
}

/** Jobs that an append cancels. Those that have finished are ignored. */
export interface Cancellation {
  /** The queue's name. */
  queue: string;
  /** The indexes of 1 to 1,000 jobs. */
  indexes: readonly number[];
}

export const validateIndexes: validate.Validator<number[]> = (value, name) => validate.array(value, name, validate.integer);

export function validateCancellation(value: unknown, name: string): { queue: string; indexes: number[] } {
  const { queue, indexes = [] } = validate.fields(value, name, { queue: validate.string, indexes: validateIndexes });
  if (indexes.length === 0 || indexes.length > MAX_JOBS) throw new RangeError(`${name} must have 1 to ${MAX_JOBS} indexes`);
  return { queue: validate.string(queue, `${name}.queue`), indexes };
}

/** What a job waits for: a claim, its due time, its worker, the end of its backoff, its group, or a retry. */
export type JobState = "available" | "scheduled" | "leased" | "retrying" | "blocked" | "dead";

/** By their numbers in `synod.v1.JobState`. */
export const JOB_STATES = [undefined, "available", "scheduled", "leased", "retrying", "blocked", "dead"] as const;

/** How a job has ended. It is "unknown" before the queue's `outcomesFrom`, or if the entry is gone. */
export type JobOutcome = "done" | "dead" | "cancelled" | "unknown";

/** By their numbers in `synod.v1.JobOutcome`. */
export const JOB_OUTCOMES = [undefined, "done", "dead", "cancelled", "unknown"] as const;

/** Throw it in the handler of a job that should run again after a delay, as for a Retry-After. That uses no attempt. */
export class Snooze extends Error {
  override readonly name = "Snooze";
  /** Milliseconds, clamped to the range from 0 to 24 hours. */
  readonly delay: number;

  constructor(delay: number) {
    super(`the job is snoozed for ${delay} ms`);
    this.delay = validate.duration(Math.min(Math.max(validate.number(delay, "delay"), 0), 24 * 3_600_000), "delay");
  }
}

/** An unfinished job or a dead letter. */
export interface JobInfo {
  entry: Entry;
  state: JobState;
  /** The number of attempts, with a running one. */
  attempts: number;
  /** The error of the last failed attempt. */
  error: string;
  /** The host of the last attempt. */
  worker: string;
  /** About when the running attempt began, or when the dead letter died. */
  startTime: Date | undefined;
  /** About when its delay, lease or backoff ends. */
  nextTime: Date | undefined;
}

export function decodeJobInfo({ entry, state, attempts, error, worker, startTime, nextTime }: wire.JobInfo): JobInfo {
  return {
    entry: decodeEntry(entry ?? {}),
    state: JOB_STATES[state ?? 0] ?? "available",
    attempts: attempts ?? 0,
    error: error ?? "",
    worker: worker ?? "",
    startTime: startTime ? toDate(startTime) : undefined,
    nextTime: nextTime ? toDate(nextTime) : undefined,
  };
}
