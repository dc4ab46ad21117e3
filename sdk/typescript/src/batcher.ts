/**
 * Combines concurrent loads of streams into one request, which costs far more than their entries.
 *
 * One batch is in flight, and the loads that begin meanwhile go into the next one. So a batch is sent after all its loads have
 * begun, and is linearizable for each. A load waits for a slow batch, and joins another after a transient failure, so overload
 * never multiplies requests. It is sent alone only if the member declines to serve it in a batch.
 */
import type { Channel } from "./connect.js";
import type { RequestOptions } from "./context.js";
import { isRetryable, localError, SynodError } from "./errors.js";
import { retry } from "./retry.js";
import { Notifier, now, type Signals } from "./wait.js";
import { toNumber } from "./wire/codec.js";
import type { ReadRequest, ReadResponse } from "./wire/messages.js";

const MAX_LOADS = 256;
const MAX_TAG_BYTES = 255;

class Batch {
  readonly reads: ReadRequest[] = [];
  /** The latest of its loads. */
  deadline = 0;
  readonly done = new Notifier();
  pages: ReadResponse[] = [];
  /** A transient failure. */
  failure: SynodError | undefined;
}

/** The tag of a linearizable load of one stream. */
function streamOf({ query, consistency, from }: ReadRequest): string | undefined {
  if (toNumber(from) > 1) return undefined;
  const item = query?.items?.length === 1 ? query.items[0] : undefined;
  const tag = item?.tags?.length === 1 && !item.types?.length && !item.categories?.length ? item.tags[0] : undefined;
  return tag && !consistency && Buffer.byteLength(tag) <= MAX_TAG_BYTES ? tag : undefined;
}

/** Requests the pages of loads. */
export class Batcher {
  readonly channel: Channel;
  /** The batches that have not been sent. */
  readonly #waiting: Batch[] = [];
  #inProgress = 0;
  #isSending = false;

  constructor(channel: Channel) {
    this.channel = channel;
  }

  /** The response to a load's request. A lone load is not batched. */
  async page(request: ReadRequest, options: RequestOptions): Promise<ReadResponse> {
    const { context } = this.channel;
    context.throwIfClosing();
    const { timeout = context.timeout, signal } = options;
    const policy = { deadline: now() + timeout, signals: [signal, context.closed] };
    this.#inProgress += 1;
    try {
      const stream = this.#inProgress > 1 ? streamOf(request) : undefined;
      if (stream !== undefined) {
        const page = await retry(policy, (left) => this.#join({ stream }, policy.signals, left));
        if (page && toNumber(page.next) > 0) return page;
      }
      return (await retry(policy, (left) => this.channel.unary("Log/Read", request, left, signal))).response;
    } finally {
      this.#inProgress -= 1;
    }
  }

  async #join(read: ReadRequest, signals: Signals, timeout: number): Promise<ReadResponse | undefined> {
    const batch = this.#openBatch();
    const position = batch.reads.push(read) - 1;
    batch.deadline = Math.max(batch.deadline, now() + timeout);
    if (!(await batch.done.wait(signals, timeout))) throw localError("DEADLINE", "there was no response before the timeout");
    if (batch.failure) throw batch.failure;
    return batch.pages[position];
  }

  #openBatch(): Batch {
    const last = this.#waiting.at(-1);
    if (last && last.reads.length < MAX_LOADS) return last;
    const batch = new Batch();
    this.#waiting.push(batch);
    if (!this.#isSending) queueMicrotask(() => void this.#send());
    this.#isSending = true;
    return batch;
  }

  async #send(): Promise<void> {
    for (let batch = this.#waiting.shift(); batch; batch = this.#waiting.shift()) {
      try {
        const { response } = await this.channel.unary("Log/ReadBatch", { reads: batch.reads }, batch.deadline - now());
        batch.pages = response.pages ?? [];
      } catch (error) {
        // Another error may concern only one of the loads, so each is then sent alone.
        if (error instanceof SynodError && isRetryable(error)) batch.failure = error;
      }
      batch.done.notify();
    }
    this.#isSending = false;
  }
}
