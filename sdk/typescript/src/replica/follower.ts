/** The stream of a replica's instructions: the request that opens it, and how it is opened again after a failure. */
import { hostname } from "node:os";
import { hasReason, isReconnectable, isRetryable, SynodError, transportError } from "../errors.js";
import type { Position } from "../position.js";
import { MAX_BACKOFF, MIN_BACKOFF } from "../retry.js";
import { hasMethod } from "../state.js";
import { Notifier, now, sleep } from "../wait.js";
import { fromDate } from "../wire/codec.js";
import type * as wire from "../wire/messages.js";
import { Executor, type ReplicaParts } from "./executor.js";
import type { StatusTracker } from "./status.js";

export interface FollowerOptions {
  /** The part of the request that is the same for every stream. */
  description: wire.FollowMachineRequest;
  position: Position | undefined;
  positionTime: Date | undefined;
  /** Milliseconds in which nothing arrives and nothing executes, after which the start fails. A restore may take any time. */
  startTimeout: number;
}

export class Follower {
  /** Notifies at the first status. */
  readonly started = new Notifier();
  isStarted = false;
  /** The index of the checkpoint or position that the replica started from. */
  startedFrom = 0;
  readonly #replica: ReplicaParts;
  readonly #status: StatusTracker;
  readonly #options: FollowerOptions;
  readonly #executor: Executor;
  /** When the last instruction ended; undefined until one has arrived. */
  #lastInstruction: number | undefined;
  #startDeadline: number;

  constructor(replica: ReplicaParts, status: StatusTracker, options: FollowerOptions) {
    this.#replica = replica;
    this.#status = status;
    this.#options = options;
    this.#executor = new Executor(replica);
    this.#startDeadline = now() + options.startTimeout;
  }

  /** Follows the member until the replica stops. Resolves when nothing is running any more, and never rejects. */
  async run(): Promise<void> {
    await this.#followStreams().catch((error: unknown) => this.#replica.stop(error));
    this.#status.close();
    await this.#executor.idle();
  }

  async #followStreams(): Promise<never> {
    const { stopped } = this.#replica;
    let cause: SynodError | undefined;
    for (let backoff = MIN_BACKOFF; ; backoff = Math.min(2 * backoff, MAX_BACKOFF)) {
      const openedAt = now();
      const error = await this.#followStream().catch((error: unknown) => error);
      stopped.throwIfAborted();
      if (!this.#reopensAfter(error)) throw error;
      if (this.isStarted) this.#status.disconnected();
      // A stream that fails again at once, for example at the same report, must not be reopened in a tight loop.
      const wasAccepted = (this.#lastInstruction ?? 0) >= openedAt;
      if (wasAccepted && now() - openedAt > MAX_BACKOFF) backoff = MIN_BACKOFF;
      // The last attempt is often cut short; an earlier one says why the start did not succeed.
      if (!cause || error.reason !== "DEADLINE") cause = error;
      const delay = Math.max(error.retryAfter ?? 0, backoff);
      if (now() + delay >= this.#startDeadline) throw cause;
      await sleep(delay, [stopped]);
    }
  }

  /** Like a subscription, a replica waits out a denial or a full disk only if a member has accepted it before. */
  #reopensAfter(error: unknown): error is SynodError {
    if (!(error instanceof SynodError)) return false;
    if (this.#lastInstruction === undefined) return isRetryable(error);
    // A member that has restarted does not know the replica, and newer checkpoints may replace one during its download.
    return isReconnectable(error) || hasReason(error, "NOT_FOUND", "MACHINE") || hasReason(error, "NOT_FOUND", "CHECKPOINT");
  }

  /** Executes the instructions of one stream, and rejects with the reason of its end. */
  async #followStream(): Promise<never> {
    const { link, stopped } = this.#replica;
    const stream = link.follow(this.#describe());
    const lifetime = new AbortController();
    try {
      for (;;) {
        const message = await stream.next([stopped], this.#startDeadline - now());
        if (!message) throw transportError("the member ended the stream");
        if (message.status) this.#takeStatus(message.status);
        else this.#status.connected();
        await this.#execute(message, lifetime.signal);
      }
    } finally {
      lifetime.abort();
      stream.cancel();
    }
  }

  async #execute(message: wire.FollowMachineResponse, lifetime: AbortSignal): Promise<void> {
    try {
      await this.#executor.execute(message, lifetime);
    } finally {
      this.#lastInstruction = now();
      this.#startDeadline = this.isStarted ? Infinity : this.#lastInstruction + this.#options.startTimeout;
    }
  }

  #takeStatus(status: wire.ReplicaStatus): void {
    this.#status.received(status);
    if (this.isStarted) return;
    this.isStarted = true;
    this.startedFrom = this.#executor.restored ?? this.#options.position?.index ?? 0;
    this.started.notify();
  }

  #describe(): wire.FollowMachineRequest {
    const { machine, progress } = this.#replica;
    return {
      ...this.#options.description,
      host: hostname(),
      applied: this.#executor.isUndefined ? null : progress.applied,
      skipped: this.#executor.unreported,
      stored: this.#storedPosition(),
      started: this.isStarted,
      hasDigest: hasMethod(machine, "digest"),
      hasScratch: hasMethod(machine, "scratch"),
    };
  }

  /** Null unless the state is still the one that an earlier process has left at the position. */
  #storedPosition(): wire.StoredPosition | null {
    const { position, positionTime } = this.#options;
    const wasReplaced = this.#executor.isUndefined || this.#executor.restored !== undefined;
    if (!position?.index || this.isStarted || wasReplaced || this.#replica.progress.applied !== position.index) return null;
    return { logId: position.logId, time: positionTime ? fromDate(positionTime) : null };
  }
}
