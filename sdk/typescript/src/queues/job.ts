/** A leased job of a queue. */
import type { Context } from "../context.js";
import { decodeEntry, type Entry } from "../entry.js";
import * as validate from "../validate.js";
import { toMilliseconds } from "../wire/codec.js";
import type * as wire from "../wire/messages.js";

/** The maximum number of receipts in a request, and of jobs in a response. */
export const MAX_JOBS = 1_000;

/** An entry that a queue has leased to this client. */
export class Job {
  /** The queue's name. */
  readonly queue: string;
  readonly entry: Entry;
  /** 1 for the first delivery, then one more each. */
  readonly attempt: number;
  /** An opaque fencing token that settles this attempt. It is valid until the job is settled or claimed again. */
  readonly receipt: string;
  /** The length of the lease, in milliseconds. */
  readonly lease: number;
  readonly #lost = new AbortController();
  /** The appends with this job as `ack` that have succeeded or are in flight. */
  #acks = 0;
  #isAcked = false;

  /** @internal */
  constructor(queue: string, { entry, attempt, receipt }: wire.Job, lease: number) {
    this.queue = queue;
    this.entry = decodeEntry(entry ?? {});
    this.attempt = attempt ?? 0;
    this.receipt = receipt ?? "";
    this.lease = lease;
  }

  /** `Queue.work` aborts it when the lease is lost, or could not be extended and is about to expire. The handler must then stop. */
  get signal(): AbortSignal {
    return this.#lost.signal;
  }

  /** @internal */
  abort(reason: Error): void {
    this.#lost.abort(reason);
  }

  /** @internal */
  countAck(change: 1 | -1): void {
    this.#acks += change;
  }

  /** @internal */
  confirmAck(): void {
    this.#isAcked = true;
  }

  /** @internal */
  get isAcked(): boolean {
    return this.#isAcked;
  }

  /** @internal */
  get mayBeAcked(): boolean {
    return this.#acks > 0;
  }
}

export function decodeJobs(context: Context, queue: string, { jobs, lease }: wire.ClaimResponse): Job[] {
  const result = (jobs ?? []).map((job) => new Job(queue, job, toMilliseconds(lease ?? {})));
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

/** The part of an error message that the member keeps, or more. */
export function shortenError(message: string): string {
  return message.slice(0, 256).toWellFormed();
}
