/** What subscriptions and role watches share: a buffer between a background producer and a reader that may stop waiting. */

import { Deque } from "./deque.js";
import { deadlineError } from "./errors.js";
import * as validate from "./validate.js";
import { Notifier, now, onAbort, type Signals } from "./wait.js";

/** How long `next` waits. Neither option loses a value or ends the feed. */
export interface NextOptions {
  /** Milliseconds after which `next` rejects with `DEADLINE`; 0 returns only what has arrived. By default there is no limit. */
  timeout?: number | undefined;
  /** Cancels the wait, which then rejects with the signal's reason. */
  signal?: AbortSignal | undefined;
}

const NEXT_OPTIONS = { timeout: validate.duration, signal: validate.abortSignal };

const CONCURRENT_NEXT =
  "an earlier next() is still pending, and will receive the next value: " +
  "to stop waiting, use next({ timeout }) or next({ signal }) instead of Promise.race";

export class FeedBuffer<T> {
  /** The number of values that the reader has received. */
  delivered = 0;
  readonly #owners: Signals;
  readonly #removeListener: () => void;
  readonly #stop = new AbortController();
  readonly #values = new Deque<T>();
  readonly #readable = new Notifier();
  readonly #writable = new Notifier();
  #firstDiscarded: T | undefined;
  #holdsLast = false;
  #failure: { error: unknown; isReported: boolean } | undefined;
  #isReading = false;

  /** The feed fails when one of `owners` aborts. None may have aborted yet. */
  constructor(owners: Signals) {
    this.#owners = owners;
    this.#removeListener = onAbort(owners, (reason) => {
      this.clear();
      this.fail(reason);
    });
  }

  /** Aborts when the producer must stop. */
  get signal(): AbortSignal {
    return this.#stop.signal;
  }

  /** The number of buffered values. */
  get length(): number {
    return this.#values.length;
  }

  /** Adds values. With `holdLast`, the last one is withheld until the next `push`, the end, or the reader's timeout. */
  push(values: readonly T[], holdLast = false): void {
    if (this.signal.aborted) return;
    for (const value of values) this.#values.push(value);
    this.#holdsLast = holdLast;
    this.#readable.notify();
  }

  /** The oldest value that the reader has not received, also if it was discarded. */
  get firstUndelivered(): T | undefined {
    return this.#firstDiscarded ?? this.#values.at(0);
  }

  clear(): void {
    this.#firstDiscarded = this.firstUndelivered;
    this.#values.drain();
  }

  /** Resolves when the reader needs more values. */
  async writable(): Promise<void> {
    while (this.#values.length > 1) await this.#writable.wait([this.signal]);
  }

  /** Ends the feed after the buffered values. */
  end(reason?: unknown): void {
    this.#removeListener();
    this.#holdsLast = false;
    this.#stop.abort(reason);
    this.#readable.notify();
  }

  /** Ends the feed with an error after the buffered values, unless it has ended. */
  fail(error: unknown): void {
    if (!this.signal.aborted) this.#failure = { error, isReported: false };
    this.end(error);
  }

  close(): void {
    if (!this.#failure?.isReported) this.#failure = undefined;
    this.clear();
    this.end();
  }

  async next(options: unknown): Promise<IteratorResult<T, undefined>> {
    const { timeout = Infinity, signal } = validate.options(options, NEXT_OPTIONS);
    if (this.#isReading) throw new TypeError(CONCURRENT_NEXT);
    const deadline = timeout === Infinity ? Infinity : now() + timeout;
    for (let isExpired = false; ;) {
      // A value leaves the buffer only in the step that resolves the promise, so an abort cannot lose it.
      signal?.throwIfAborted();
      const result = this.#poll(isExpired);
      if (result) return result;
      if (isExpired) throw deadlineError("nothing arrived before the timeout");
      this.#isReading = true;
      try {
        isExpired = !(await this.#readable.wait([signal], deadline - now()));
      } finally {
        this.#isReading = false;
      }
    }
  }

  #poll(isExpired: boolean): IteratorResult<T, undefined> | undefined {
    // After the producer has ended there is no listener, but an owner still takes precedence over buffered values.
    const owner = this.#values.length > 0 ? this.#owners.find((signal) => signal?.aborted) : undefined;
    if (owner) {
      this.clear();
      this.#failure = { error: owner.reason, isReported: false };
    }
    if (this.#values.length > (this.#holdsLast && !isExpired ? 1 : 0)) {
      const value = this.#values.shift() as T;
      this.delivered += 1;
      if (this.#values.length <= 1) this.#writable.notify();
      return { done: false, value };
    }
    if (this.#failure) {
      this.#failure.isReported = true;
      throw this.#failure.error;
    }
    return this.signal.aborted ? { done: true, value: undefined } : undefined;
  }
}

/** Values from the member, for one reader. Leaving a `for await` loop closes the feed. */
export class Feed<T> implements AsyncIterableIterator<T, undefined>, AsyncDisposable {
  readonly #buffer: FeedBuffer<T>;

  /** @internal */
  constructor(buffer: FeedBuffer<T>) {
    this.#buffer = buffer;
  }

  /**
   * The next value, or `{ done: true }` at the end and after `close`. After a failure, every call rejects with the same error.
   *
   * To stop waiting, use the options. A promise that loses a `Promise.race` is still pending and receives the next value;
   * until then, another call rejects with a TypeError.
   */
  next(options?: NextOptions): Promise<IteratorResult<T, undefined>> {
    return this.#buffer.next(options);
  }

  /** Releases the stream, and discards values that were not read. A pending `next` resolves to `{ done: true }`. */
  async close(): Promise<void> {
    this.#buffer.close();
  }

  /** The iterator protocol's name for `close`. */
  async return(): Promise<IteratorResult<T, undefined>> {
    await this.close();
    return { done: true, value: undefined };
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
