/** Appends: in the client's session by default, or under an idempotency key. */
import type { Channel } from "../connect.js";
import type { Context } from "../context.js";
import type { OwnedEntry } from "../entry.js";
import { ConditionFailedError, closedError, resourceError, type SynodError } from "../errors.js";
import { Notifier, now, onAbort, sleep, timer } from "../wait.js";
import type { AppendRequest } from "../wire/messages.js";
import {
  type AppendResult,
  type Attempt,
  type Completion,
  classify,
  failure,
  GRACE,
  isFatal,
  lastCause,
  noResponseError,
  notSentError,
  retryDelay,
  toAppendError,
} from "./job.js";
import { encodeAppend, validateAppendOptions } from "./request.js";
import { AppendStream, MAX_BACKOFF, MIN_BACKOFF } from "./stream.js";

/** An encoded append, its approximate size in bytes, and when it ends. */
interface Operation {
  request: AppendRequest;
  size: number;
  deadline: number;
  signal: AbortSignal | undefined;
}

/** The appends of one client. */
export class Appender {
  readonly #context: Context;
  readonly #stream: AppendStream;
  readonly #idle = new Notifier();
  #pending = 0;

  constructor(channel: Channel) {
    this.#context = channel.context;
    this.#stream = new AppendStream(channel);
  }

  /** Validates the options and queues the append before it returns: that fixes the order. */
  async append(entries: OwnedEntry[], options: unknown, position?: string): Promise<AppendResult> {
    const checked = validateAppendOptions(options);
    const { timeout = this.#context.timeout, signal, ack = [] } = checked;
    signal?.throwIfAborted();
    if (this.#context.isClosing) throw toAppendError({ kind: "notAppended", error: closedError("client") });
    const { request, size, excess } = encodeAppend(entries, checked);
    if (excess)
      throw toAppendError({ kind: "notAppended", error: resourceError("TOO_LARGE", "REQUEST", `the append has ${excess}`) });
    if (position && request.conditions?.[0]) request.conditions[0].position = position;

    const result = this.#send({ request, size, deadline: now() + timeout, signal });
    for (const job of ack) job.trackAck(result);
    return await result;
  }

  async #send(operation: Operation): Promise<AppendResult> {
    this.#pending += 1;
    try {
      const completion = await (operation.request.key ? this.#appendWithKey(operation) : this.#appendInSession(operation));
      if (!("appended" in completion)) {
        const error = toAppendError(completion);
        // A sequential read that follows must include the conflict, or the retry would fail again.
        if (error instanceof ConditionFailedError) this.#context.observeIndex(error.conflict);
        throw error;
      }
      this.#context.observeIndex(completion.appended.lastIndex);
      return completion.appended;
    } finally {
      this.#pending -= 1;
      if (this.#pending === 0) this.#idle.notify();
    }
  }

  #appendInSession({ request, size, deadline, signal }: Operation): Promise<Completion> {
    return new Promise((resolve, reject) => {
      const complete = (completion: Completion): void => {
        removeListener?.();
        resolve(completion);
      };
      const job = { request, deadline, size, isCancelled: false, complete };
      const removeListener =
        signal &&
        onAbort([signal], (reason) => {
          job.isCancelled = true;
          reject(reason);
        });
      this.#stream.pushJob(job);
    });
  }

  async #appendWithKey(operation: Operation): Promise<Completion> {
    const { deadline, signal } = operation;
    let mayBeAppended = false;
    let cause: SynodError | undefined;
    for (let backoff = MIN_BACKOFF; ; backoff = Math.min(backoff * 2, MAX_BACKOFF)) {
      const attempt = await this.#attempt(operation);
      if ("appended" in attempt) return attempt;
      const error = "failed" in attempt ? attempt.failed : "lost" in attempt ? attempt.lost : attempt.notSent;
      const kind = "failed" in attempt ? classify(error, operation.request) : "lost" in attempt ? "ambiguous" : "transient";
      // The log does not record these rejections, so an earlier attempt may still be appended.
      if (kind === "decided" && ["BEYOND_TAIL", "COMPACTED"].includes(error.reason)) return failure(error, mayBeAppended);
      if (kind === "decided" || kind === "reused") return failure(error, false);
      // If the key is forgotten, an earlier process may have used it.
      if (kind === "ambiguous" || kind === "forgotten") mayBeAppended = true;
      const delay = retryDelay(error.retryAfter, backoff);
      const isFinal = kind === "permanent" || kind === "forgotten" || isFatal(error);
      cause = lastCause(error, cause);
      if (isFinal || now() + delay >= deadline) return failure(cause, mayBeAppended);
      // After an abort or a close, the next attempt ends at once.
      await sleep(delay, [signal, this.#context.closed]).catch(() => undefined);
    }
  }

  #attempt({ request, size, deadline, signal }: Operation): Promise<Attempt> {
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      const complete = (attempt: Attempt): void => {
        clearTimeout(expiry);
        removeListener();
        resolve(attempt);
      };
      const keyed = { request, deadline, size, isSent: false, complete };
      let expiry = timer(deadline - now(), () => {
        if (keyed.isSent) {
          expiry = timer(GRACE, () => complete({ lost: noResponseError() }));
        } else {
          // The timer may fire a moment early, and the request must not be sent afterwards.
          keyed.deadline = 0;
          complete({ notSent: notSentError() });
        }
      });
      const removeListener = onAbort([signal], (reason) => {
        clearTimeout(expiry);
        keyed.deadline = 0;
        reject(reason);
      });
      this.#stream.pushKeyed(keyed);
    });
  }

  /** Waits for the pending appends and closes the session, together at most for the client's timeout. */
  async close(): Promise<void> {
    const deadline = now() + this.#context.timeout;
    if (this.#pending > 0) await this.#idle.wait([], this.#context.timeout);
    await this.#stream.close(deadline - now());
  }
}
