/** The worker loop of a queue: claim, run the handler, extend its lease, settle. */
import type { Channel } from "../connect.js";
import {
  AppendError,
  isReconnectable,
  messageOf,
  PermanentError,
  resourceError,
  type SynodError,
  transportError,
  warn,
} from "../errors.js";
import { nextTimeout, retry } from "../retry.js";
import { Notifier, now, sleep } from "../wait.js";
import { fromMilliseconds, toMilliseconds } from "../wire/codec.js";
import type { SettleRequest } from "../wire/messages.js";
import { decodeJobs, type Job, MAX_JOBS, Snooze, shortenError } from "./job.js";
import { Claim, type ClaimSources } from "./sources.js";

/** How long a claim waits. A worker that stops waits for the response. */
const CLAIM_WAIT = 1_000;
const CLAIM_TIMEOUT = 5_000;
/** The part of a lease that a handler may use. The rest is its time to stop, and covers the drift of the clocks. */
const USABLE_LEASE = 0.9;
/** The pause before a job is released after an outage, so that it does not run in a tight loop. */
const OUTAGE_PAUSE = 1_000;
/** After its timeout, a handler has the length of a lease to settle, and at least this long. */
const STOP_TIME = 5_000;
/** Gives a job back without using an attempt. */
const RELEASE: SettleRequest = { release: {} };
const TIMED_OUT: SettleRequest = { fail: { error: "the attempt timed out" } };

/** Does a job. It should stop when `job.signal` aborts. */
export type Handler = (job: Job) => unknown;

/** One run of `Queue.work`. */
export class Worker {
  readonly #channel: Channel;
  readonly #sources: ClaimSources;
  readonly #handler: Handler;
  readonly #finished = new Notifier();
  readonly #stop: AbortSignal | undefined;
  #hasEnded = false;
  #running = 0;
  #claimTimeout = CLAIM_TIMEOUT;
  /** The error for a handler that has not settled after its timeout. */
  #hang: SynodError | undefined;

  constructor(channel: Channel, sources: ClaimSources, handler: Handler, stop: AbortSignal | undefined) {
    this.#channel = channel;
    this.#sources = sources;
    this.#handler = handler;
    this.#stop = stop;
  }

  get #isStopping(): boolean {
    return this.#hasEnded || this.#hang !== undefined || Boolean(this.#stop?.aborted);
  }

  /** Works until `stop` aborts, a claim fails permanently or a handler hangs, then waits for the other handlers. */
  async run(concurrency: number): Promise<void> {
    const claim = new Claim(this.#sources);
    try {
      while (!this.#isStopping) {
        if (this.#running >= concurrency) await this.#finished.wait([]);
        else await this.#claim(claim, concurrency - this.#running);
      }
    } finally {
      this.#hasEnded = true;
      await claim.close(this.#channel);
      while (this.#running > 0) await this.#finished.wait([]);
    }
    if (this.#hang) throw this.#hang;
  }

  /** Starts the jobs of one claim, which is retried without a limit. */
  async #claim(claim: Claim, free: number): Promise<void> {
    const { context } = this.#channel;
    let hasWarned = false;
    const shouldRetry = (error: SynodError): boolean => {
      if (!isReconnectable(error)) return false;
      this.#claimTimeout = nextTimeout(this.#claimTimeout, error);
      if (!hasWarned) warn(`cannot claim jobs of the queue ${this.#sources.names}, retrying: ${error.message}`);
      hasWarned = true;
      return true;
    };
    return retry({ deadline: Infinity, signals: [context.closed], shouldRetry }, async () => {
      if (this.#isStopping) return;
      context.throwIfClosing();
      const sentAt = now();
      const request = claim.request(Math.min(free, MAX_JOBS), CLAIM_WAIT);
      const { response } = await this.#channel.unary("Queues/Claim", request, this.#claimTimeout);
      claim.noteResponse(response);
      const leasedAt = sentAt + toMilliseconds(response.waited ?? {});
      for (const job of decodeJobs(context, response)) void this.#process(job, leasedAt);
    });
  }

  /** `leasedAt` is the earliest start of the job's lease. */
  async #process(job: Job, leasedAt: number): Promise<void> {
    this.#running += 1;
    const isLate = now() >= leasedAt + job.lease * USABLE_LEASE;
    if (isLate) warn(`${describe(job)} arrived too late for its lease`);
    const action = isLate || this.#isStopping ? RELEASE : await this.#runLeased(job, leasedAt);
    if (action && !job.isAcked) await this.#settle(job, action);
    this.#running -= 1;
    this.#finished.notify();
  }

  /** Runs the handler while it extends the lease, and returns how to settle the job, if at all. */
  async #runLeased(job: Job, leasedAt: number): Promise<SettleRequest | undefined> {
    const done = new AbortController();
    const afterLoss = this.#keepLease(job, leasedAt, done.signal)
      // After a final error there is nothing to settle.
      .catch(() => undefined)
      .finally(() => {
        if (done.signal.aborted || job.isAcked) return;
        const error = resourceError("LEASE_LOST", "JOB", `${describe(job)} has lost its lease`);
        warn(error.message);
        job.abort(error);
      });
    // Most handlers end while their leases are still kept, and so need no second timer.
    const action = await Promise.race([this.#handle(job), afterLoss.then(() => this.#watchForHang(job, leasedAt, done.signal))]);
    done.abort();
    // A handler that was told to stop may return without having done the job.
    return job.signal.aborted ? afterLoss : action;
  }

  /** Stops the worker unless the handler is `done` in time. Each further attempt at a job that hangs would take another slot. */
  async #watchForHang(job: Job, leasedAt: number, done: AbortSignal): Promise<undefined> {
    const deadline = leasedAt + job.timeout + Math.max(job.lease, STOP_TIME);
    // A timeout may be longer than a timer can wait.
    while (!done.aborted && now() < deadline) await sleep(Math.min(deadline - now(), job.lease), [done]).catch(() => undefined);
    if (done.aborted) return;
    const text = `the handler of ${describe(job)} has not stopped after its timeout`;
    warn(`${text}, so the worker ends when its other jobs are finished`);
    this.#hang = resourceError("LEASE_LOST", "JOB", `${text}: restart the process`);
  }

  /** Runs the handler, and returns how to settle the job. */
  async #handle(job: Job): Promise<SettleRequest> {
    try {
      await this.#handler.call(undefined, job);
      // The handler may not have awaited the append of its result. The job must not be acknowledged without it.
      const errors = await job.waitForAcks();
      if (errors.length > 0) throw errors[0];
      return { ack: {} };
    } catch (thrown) {
      await job.waitForAcks();
      if (thrown instanceof Snooze) return { release: { delay: fromMilliseconds(thrown.delay) } };
      const message = String(messageOf(thrown));
      if (!job.signal.aborted) warn(`attempt ${job.attempt} of ${describe(job)} failed: ${message}`);
      const failure = { error: shortenError(withOrigin(thrown, message)) };
      if (thrown instanceof PermanentError) return { deadLetter: failure };
      const causes = [thrown, thrown instanceof Error ? thrown.cause : undefined];
      if (!causes.some((cause) => cause instanceof AppendError && isReconnectable(cause))) return { fail: failure };
      await sleep(OUTAGE_PAUSE);
      return RELEASE;
    }
  }

  /** Extends the lease until the attempt times out or the lease is lost or about to expire, and returns how to settle the job then. */
  async #keepLease(job: Job, first: number, done: AbortSignal): Promise<SettleRequest | undefined> {
    const end = first + job.timeout - Math.min(job.lease, job.timeout) * (1 - USABLE_LEASE);
    for (let leasedAt: number | undefined = first; leasedAt !== undefined;) {
      const due = leasedAt + job.lease / 3;
      await sleep(Math.min(due, end) - now(), [done]);
      if (Math.max(due, now()) >= end) return TIMED_OUT;
      const deadline: number = Math.min(leasedAt + job.lease * USABLE_LEASE, end);
      // If this process has stalled, the job may be the cause, so its attempt counts.
      if (now() >= deadline) return undefined;
      try {
        leasedAt = await retry({ deadline, signals: [done], shouldRetry: isReconnectable }, (timeout) =>
          this.#extend(job, timeout, done),
        );
      } catch (error) {
        if (!isReconnectable(error)) throw error;
        await sleep(deadline - now(), [done]);
        return deadline === end ? TIMED_OUT : RELEASE;
      }
    }
    // The receipt is lost, but the group of a cancelled job waits for this.
    return RELEASE;
  }

  /** Resolves to the earliest start of the new lease; to undefined if the receipt is no longer valid. */
  async #extend(job: Job, timeout: number, done: AbortSignal): Promise<number | undefined> {
    const request = { queue: job.queue, receipts: [job.receipt], extend: { lease: fromMilliseconds(job.lease) } };
    const sentAt = now();
    if (!(await this.#channel.unary("Queues/Settle", request, timeout, done)).response.lost?.length) return sentAt;
    if (job.mayBeAcked && !job.isAcked) throw transportError("an append that is still in flight may have used the receipt");
    return undefined;
  }

  /** Retries until the worker stops: a receipt outlives its lease. */
  async #settle(job: Job, action: SettleRequest): Promise<void> {
    const request = { queue: job.queue, receipts: [job.receipt], ...action };
    const shouldRetry = (error: SynodError): boolean => isReconnectable(error) && !this.#isStopping;
    try {
      await retry({ deadline: Infinity, signals: [this.#channel.context.closed], shouldRetry }, () =>
        this.#channel.request("Queues/Settle", request, {}),
      );
    } catch (error) {
      warn(`cannot settle ${describe(job)}, so it may be delivered again: ${messageOf(error)}`);
    }
  }
}

/** Adds the name of an error to its message, and the innermost frame of its stack. */
function withOrigin(thrown: unknown, message: string): string {
  if (!(thrown instanceof Error) || thrown instanceof PermanentError) return message;
  // The message of an AggregateError does not say what has failed, and is often empty.
  const member: unknown = thrown instanceof AggregateError ? thrown.errors[0] : undefined;
  if (member instanceof Error && member !== thrown) return `${member.name}: ${messageOf(member)}\nin ${thrown.name}: ${message}`;
  const frame = /^ +(at .*)$/m.exec(String(thrown.stack))?.[1];
  return `${thrown.name}: ${message}${frame ? `\n${frame}` : ""}`;
}

function describe({ entry, queue }: Job): string {
  return `job ${entry.index} in the queue ${queue}`;
}
