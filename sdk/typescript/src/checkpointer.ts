/** The checkpoints of a replica: finding the one to start from, and saving new ones while the member leads. */
import type { Client } from "./client.js";
import type { RequestOptions } from "./context.js";
import { CompactedError, hasReason, isReconnectable, messageOf, type SynodError, warn } from "./errors.js";
import { retry } from "./retry.js";
import { sleep } from "./wait.js";

/** Milliseconds between a failed save and the next one; it doubles up to the maximum. */
const MIN_SAVE_BACKOFF = 1_000;
const MAX_SAVE_BACKOFF = 60_000;

/** The error for entries that were trimmed although no checkpoint includes them. */
export function unrecoverableError({ metadata }: SynodError): CompactedError {
  const message =
    "the log was trimmed without a checkpoint, so the state cannot be rebuilt: " +
    "restore a backup, or save a checkpoint of the state with checkpoints.save";
  return new CompactedError({ reason: "COMPACTED", message, metadata });
}

/**
 * Saves the initial state at index 0 if the log has no checkpoint, which stops retention. Unlike a transfer, its first request
 * ends at the client's timeout if the member cannot be reached.
 */
export async function ensureCheckpoint(log: Client, initialState: () => Buffer, options: RequestOptions): Promise<void> {
  const exists = async (): Promise<boolean> => (await log.checkpoints.list(options)).length > 0;
  if (await exists()) return;
  try {
    await log.checkpoints.save(0, initialState(), options);
  } catch (error) {
    if (!hasReason(error, "COMPACTED") && !hasReason(error, "SUPERSEDED")) throw error;
    // Another replica may have saved one in the meantime.
    if (!(await exists())) throw unrecoverableError(error);
  }
}

/** What a Checkpointer needs from its replica. */
export interface CheckpointSource {
  /** Aborts when the replica stops. */
  signal: AbortSignal;
  applied(): number;
  snapshot(): Buffer;
  fail(error: unknown): void;
}

/** Saves a checkpoint every so many entries or milliseconds, while the member leads. */
export class Checkpointer {
  /** The index of the newest known checkpoint. */
  newest = 0;
  readonly #log: Client;
  readonly #source: CheckpointSource;
  readonly #every: number;
  #leads = false;
  /** The interval has passed, or a save has failed: one new entry is enough. */
  #isDue = false;
  #isSaving = false;
  #backoff = MIN_SAVE_BACKOFF;

  constructor(log: Client, source: CheckpointSource, every: number) {
    this.#log = log;
    this.#source = source;
    this.#every = every;
  }

  /** Follows the member's role until the replica stops, and then rejects. */
  async run(interval: number): Promise<void> {
    const { signal } = this.#source;
    const ticker = setInterval(() => {
      this.#isDue = this.#source.applied() > this.newest;
      this.saveIfDue();
    }, interval);
    try {
      await retry({ deadline: Infinity, signals: [signal], shouldRetry: isReconnectable }, () => this.#watchRole(signal));
    } finally {
      clearInterval(ticker);
    }
  }

  async #watchRole(signal: AbortSignal): Promise<void> {
    for await (const { leads } of this.#log.watchRole({ signal })) {
      this.#leads = false;
      if (!leads) continue;
      // The previous leader's replica may have saved one.
      this.observe((await this.#log.checkpoints.list({ signal })).at(-1)?.index ?? 0);
      this.#leads = true;
      this.saveIfDue();
    }
  }

  observe(index: number): void {
    this.newest = Math.max(this.newest, index);
  }

  saveIfDue(): void {
    if (!this.#leads || this.#isSaving || this.#source.signal.aborted) return;
    const index = this.#source.applied();
    if (index - this.newest < (this.#isDue ? 1 : this.#every)) return;
    this.#isSaving = true;
    this.#isDue = false;
    this.#save(index).then(
      () => {
        this.#isSaving = false;
        this.saveIfDue();
      },
      (error: unknown) => this.#source.fail(error),
    );
  }

  async #save(index: number): Promise<void> {
    const { signal } = this.#source;
    const state = this.#source.snapshot();
    try {
      await this.#log.checkpoints.save(index, state, { signal });
    } catch (error) {
      if (signal.aborted || hasReason(error, "CLOSED") || hasReason(error, "OTHER_LOG")) throw error;
      if (!hasReason(error, "SUPERSEDED")) {
        warn(`the checkpoint at index ${index} was not saved, retrying in ${this.#backoff} ms: ${messageOf(error)}`);
        await sleep(this.#backoff, [signal]);
        this.#backoff = Math.min(this.#backoff * 2, MAX_SAVE_BACKOFF);
        this.#isDue = true;
        return;
      }
    }
    this.#backoff = MIN_SAVE_BACKOFF;
    this.observe(index);
  }
}
