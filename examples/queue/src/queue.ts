// The queue beside one member of the log: add jobs, do jobs, wait for results.
import { once, setMaxListeners } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { type Client, SynodError } from "@synod/client";
import { Replica } from "@synod/client/machine";
import { CLAIM, type Claimed, type Command, Jobs, type Result } from "./jobs.js";

/**
 * Does a job, and returns its result. Claim numbers grow within one log, so store `logId` with them. The signal aborts if another
 * worker has got the job: then this result does not count.
 */
export type Work = (work: string, job: { logId: string; claim: number; signal: AbortSignal }) => Promise<string>;

/** Identifies a job. Its id is an index, which another job may have after a restore: store both fields. */
export type JobRef = { logId: string; id: number };

export class Queue {
  readonly #replica: Replica<Jobs>;
  readonly #jobs: Jobs;
  readonly #logId: string;
  /** Aborts when the replica has stopped. */
  readonly #stopped = new AbortController();

  private constructor(replica: Replica<Jobs>, jobs: Jobs, logId: string) {
    [this.#replica, this.#jobs, this.#logId] = [replica, jobs, logId];
    setMaxListeners(0, this.#stopped.signal);
    replica.done.then(
      () => this.#stopped.abort(new Error("the queue is closed")),
      (error: unknown) => this.#stopped.abort(error),
    );
  }

  static async open(log: Client): Promise<Queue> {
    const logId = await log.logId();
    const jobs = new Jobs().setMaxListeners(0);
    const replica = await Replica.start(log, jobs);
    return new Queue(replica, jobs, logId);
  }

  #propose(command: Command, options?: { key?: string | undefined; timeout?: number }) {
    return this.#replica.propose(JSON.stringify(command), options);
  }

  /** Adds a job. Under the same key it is added once, also if another process repeats the call. */
  async add(work: string, key?: string): Promise<JobRef> {
    return { logId: this.#logId, id: (await this.#propose({ do: "add", work }, { key, timeout: 60_000 })) as number };
  }

  /** The job's result; waits until there is one. */
  async result({ logId, id }: JobRef): Promise<Result> {
    if (logId !== this.#logId) throw new Error(`job ${id} was added to another log, before a restore: add it again`);
    const { signal } = this.#stopped;
    for (;;) {
      signal.throwIfAborted();
      const result = this.#jobs.resultOf(id);
      if (result) return result;
      await once(this.#jobs, "done", { signal }).catch(() => undefined);
    }
  }

  /** Does jobs, one after the other, until the signal aborts; then it finishes the current one. Rejects if the replica fails. */
  async work(worker: string, work: Work, signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      this.#stopped.signal.throwIfAborted();
      try {
        const job = await this.#claim(worker, signal);
        if (job) await this.#do(job, worker, work);
      } catch (error) {
        // Nothing is lost: a claim whose response or result did not get through expires.
        if (!(error instanceof SynodError) || error.reason === "OTHER_LOG" || error.reason === "CLOSED") throw error;
        console.error(`${worker}: ${error.reason}: ${error.message}`);
      }
    }
  }

  /** Claims the next job; none if there is none yet. */
  async #claim(worker: string, signal: AbortSignal): Promise<Claimed | undefined> {
    const wait = this.#jobs.freeAt - Date.now();
    if (wait <= 0) {
      const job = await this.#propose({ do: "claim", worker });
      if (job) return job as Claimed;
    }
    // Another worker was faster, or there is no free job: until one is added, or a claim runs out.
    const end = new AbortController();
    const either = AbortSignal.any([signal, end.signal]);
    const free = once(this.#jobs, "free", { signal: either });
    const late = sleep(Math.min(Math.max(wait, 100), CLAIM), undefined, { signal: either });
    await Promise.race([free, late]).catch(() => undefined);
    end.abort();
    await Promise.allSettled([free, late]);
    return undefined;
  }

  async #do({ id, work: text, claim }: Claimed, worker: string, work: Work): Promise<void> {
    const lost = new AbortController();
    const renew = setInterval(async () => {
      // If this fails the next one may succeed; if none does, the claim runs out.
      const isMine = await this.#propose({ do: "renew", id, claim }, { timeout: CLAIM }).catch(() => true);
      if (!isMine) lost.abort(new Error(`another worker has job ${id}`));
    }, CLAIM / 3);
    try {
      const result = await work(text, { logId: this.#logId, claim, signal: lost.signal }).then(
        (result) => ({ worker, result }),
        (error: unknown) => ({ worker, error: String(error) }),
      );
      const counts = await this.#propose({ do: "finish", id, claim, result }, { timeout: 60_000 });
      console.log(counts ? `${worker} did ${id}` : `${worker} lost ${id}`);
    } finally {
      clearInterval(renew);
    }
  }

  close(): Promise<void> {
    return this.#replica.close();
  }
}
