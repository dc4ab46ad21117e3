/** Claims and workers, on one queue or several. */
import type { Channel } from "../connect.js";
import { REQUEST_OPTIONS, type RequestOptions } from "../context.js";
import * as validate from "../validate.js";
import { now } from "../wait.js";
import { decodeJobs, type Job, MAX_JOBS } from "./job.js";
import { Claim, ClaimSources } from "./sources.js";
import { type Handler, Worker } from "./worker.js";

/** How long one request waits for a job; well below the timeout of an attempt. */
const WAIT_ROUND = 5_000;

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

const CLAIM_OPTIONS = { ...REQUEST_OPTIONS, max: validate.countUpTo(MAX_JOBS), wait: validate.duration };
const WORK_OPTIONS = { concurrency: validate.positiveInteger, signal: validate.abortSignal };

/** Queues that share the slots of a worker: see `Client.queueSet`. A Queue is a set of one. */
export class QueueSet {
  readonly #channel: Channel;
  readonly #sources: ClaimSources;

  /** @internal */
  constructor(channel: Channel, queues: unknown) {
    this.#channel = channel;
    this.#sources = new ClaimSources(channel, queues);
  }

  /**
   * Calls `handler` for each job, and extends the leases meanwhile; the handler must therefore not block the event loop.
   *
   * A job is acknowledged when the handler returns or resolves. After a PermanentError it becomes a dead letter; after any other
   * error it is retried, and the process emits a warning. To have a result in the log exactly once, append it with `ack: job`.
   * If the error is that of an append which the log could not take, as on a full disk, the job has not used an attempt.
   * Nor has it after a Snooze.
   *
   * It waits for a cluster that is unavailable, and rejects with other errors, such as `NOT_FOUND/QUEUE`. If a handler does
   * not settle after its job's timeout, it finishes the other jobs and rejects with `LEASE_LOST/JOB`: end the process then.
   */
  async work(handler: Handler, options?: WorkOptions): Promise<void> {
    if (typeof handler !== "function") throw validate.wrongType("handler", "a function", handler);
    const { concurrency = 1, signal } = validate.options(options, WORK_OPTIONS);
    await new Worker(this.#channel, this.#sources, handler, signal).run(concurrency);
  }

  /** Leases jobs of one queue; none if the wait has passed. A lost response uses no attempt of a job. */
  async claim(options?: ClaimOptions): Promise<Job[]> {
    const { context } = this.#channel;
    const { max = 1, wait = 0, timeout = wait + context.timeout, signal } = validate.options(options, CLAIM_OPTIONS);
    const [end, deadline] = [now() + Math.min(wait, 0.9 * timeout), now() + timeout];
    const claim = new Claim(this.#sources);
    try {
      for (;;) {
        const request = claim.request(max, Math.max(Math.min(end - now(), WAIT_ROUND), 0));
        const response = await this.#channel.request("Queues/Claim", request, { timeout: deadline - now(), signal });
        claim.noteResponse(response);
        if (response.jobs?.length || (now() >= end && !response.idUsed)) return decodeJobs(context, response);
      }
    } finally {
      await claim.close(this.#channel);
    }
  }
}
