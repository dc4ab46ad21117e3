/** The checkpoints of a replica: finding the one to start from, and saving new ones. */
import type { Checkpoints } from "./checkpoints.js";
import type { Client } from "./client.js";
import type { RequestOptions } from "./context.js";
import { CompactedError, hasReason, isReconnectable, messageOf, type SynodError, warn } from "./errors.js";
import { retry } from "./retry.js";
import { sleep } from "./wait.js";

/** Milliseconds between a failed save and the next one; it doubles up to the maximum. */
const MIN_SAVE_BACKOFF = 1_000;
const MAX_SAVE_BACKOFF = 60_000;
/** The longest delay of a remote replica before it saves a checkpoint, in milliseconds. */
const MAX_JITTER = 2_000;

/** The error for entries that were trimmed although no checkpoint includes them. */
export function unrecoverableError({ metadata }: SynodError): CompactedError {
  const message =
    "entries were removed without a checkpoint that covers them: if they were not this machine's commands, give the replica a " +
    "query that a retention rule keeps, and run `synod admin accept-loss` for its types; " +
    "otherwise restore a backup, or save a checkpoint";
  return new CompactedError({ reason: "COMPACTED", message, metadata });
}

/**
 * Saves the machine's state if the log has no checkpoint, which stops retention. Unlike a transfer, its first request
 * ends at the client's timeout if the member cannot be reached. Returns false if there is none, and none can be saved.
 */
export async function ensureCheckpoint(
  checkpoints: Checkpoints,
  index: number,
  snapshot: () => Buffer,
  options: RequestOptions,
): Promise<boolean> {
  const exists = async (): Promise<boolean> => (await checkpoints.list(options)).length > 0;
  if (await exists()) return true;
  try {
    await checkpoints.save(index, snapshot(), options);
  } catch (error) {
    if (hasReason(error, "CONFLICT", "CHECKPOINT")) return true;
    // The subscription fails if a command is missing. Otherwise the replica saves a later state before its start ends.
    if (hasReason(error, "COMPACTED")) return await exists();
    if (!hasReason(error, "PERMISSION_DENIED")) throw error;
    warn(`the log has no checkpoint, so retention may trim entries that replicas need: ${messageOf(error)}`);
    // Another replica may have saved one in the meantime. If not, the subscription shows whether a command is missing.
    return await exists();
  }
  return true;
}

/** What a Checkpointer needs from its replica. */
export interface CheckpointSource {
  checkpoints: Checkpoints;
  /** Aborts when the replica stops. */
  signal: AbortSignal;
  applied(): number;
  snapshot(): Buffer;
  fail(error: unknown): void;
}

/** Saves a checkpoint every so many entries or milliseconds, while the member leads or the client is remote. */
export class Checkpointer {
  /** The index of the newest known checkpoint. */
  newest = 0;
  readonly #log: Client;
  readonly #source: CheckpointSource;
  readonly #every: number;
  #leads = false;
  #isRemote = false;
  #isDenied = false;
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
    for await (const { leads, remote } of this.#log.watchRole({ signal })) {
      this.#leads = false;
      this.#isRemote = remote;
      if (remote) this.saveIfDue();
      if (!leads) continue;
      // The previous leader's replica may have saved one.
      this.observe((await this.#source.checkpoints.list({ signal })).at(-1)?.index ?? 0);
      this.#leads = true;
      this.saveIfDue();
    }
  }

  observe(index: number): void {
    this.newest = Math.max(this.newest, index);
  }

  saveIfDue(): void {
    if (!(this.#leads || this.#isRemote) || this.#isDenied || this.#isSaving || this.#source.signal.aborted) return;
    const index = this.#source.applied();
    if (index - this.newest < (this.#isDue ? 1 : this.#every)) return;
    this.#isSaving = true;
    this.#isDue = false;
    this.#save().then(
      () => {
        this.#isSaving = false;
        this.saveIfDue();
      },
      (error: unknown) => this.#source.fail(error),
    );
  }

  /** Whether another replica saves first. Remote replicas are all due at the same entry, so each waits for a random time. */
  async #awaitOtherReplica(signal: AbortSignal): Promise<boolean> {
    const known = this.newest;
    await sleep(Math.random() * MAX_JITTER, [signal]);
    // If this fails, so will the save, which reports the error.
    const listed = await this.#source.checkpoints.list({ signal }).catch(() => []);
    signal.throwIfAborted();
    this.observe(listed.at(-1)?.index ?? 0);
    return this.newest > known;
  }

  async #save(): Promise<void> {
    const { signal } = this.#source;
    if (this.#isRemote && (await this.#awaitOtherReplica(signal))) return;
    const index = this.#source.applied();
    const state = this.#source.snapshot();
    try {
      await this.#source.checkpoints.save(index, state, { signal });
    } catch (error) {
      if (signal.aborted || hasReason(error, "CLOSED") || hasReason(error, "OTHER_LOG")) throw error;
      if (hasReason(error, "PERMISSION_DENIED")) {
        this.#isDenied = true;
        return warn(`this replica saves no checkpoints: ${messageOf(error)}`);
      }
      if (!hasReason(error, "CONFLICT", "CHECKPOINT")) {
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
