/**
 * Combines concurrent loads of streams into one request, which costs far more than their entries.
 *
 * One batch is in flight, and the loads that begin meanwhile go into the next one. So a batch is sent after all its loads have
 * begun, and is linearizable for each. Whatever it does not serve is sent again alone, so errors and retries are those of a
 * single read.
 */
import type { Channel } from "./connect.js";
import type { RequestOptions } from "./context.js";
import { retry } from "./retry.js";
import { Notifier, now } from "./wait.js";
import { toNumber } from "./wire/codec.js";
import type { ReadRange, ReadRequest, ReadResponse } from "./wire/messages.js";

const MAX_LOADS = 256;
const MAX_TAG_BYTES = 255;
/** The longest time that a load waits for a batch, in milliseconds. */
const TIMEOUT = 500;

class Batch {
  readonly ranges: ReadRange[] = [];
  readonly deadline = now() + TIMEOUT;
  readonly done = new Notifier();
  pages: ReadResponse[] = [];
}

/** The tag of a linearizable load of one stream. */
function streamOf({ query, consistency, seen, resumeToken }: ReadRequest): string | undefined {
  if (seen || resumeToken) return undefined;
  const item = query?.items?.length === 1 ? query.items[0] : undefined;
  const tag = item?.tags?.length === 1 && !item.types?.length ? item.tags[0] : undefined;
  return tag && !consistency && !tag.endsWith("*") && Buffer.byteLength(tag) <= MAX_TAG_BYTES ? tag : undefined;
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
        const batch = this.#openBatch();
        const position = batch.ranges.push({ from: request.from ?? 1, stream, state: request.state ?? false }) - 1;
        await batch.done.wait(policy.signals, timeout / 2);
        const page = batch.pages[position];
        // A member of version 0.1.0 ignores the stream of a range.
        if (page && toNumber(page.next) > 0 && (page.entries ?? []).every(({ tags }) => tags?.includes(stream))) return page;
      }
      return (await retry(policy, (left) => this.channel.unary("Log/Read", request, left, signal))).response;
    } finally {
      this.#inProgress -= 1;
    }
  }

  #openBatch(): Batch {
    const last = this.#waiting.at(-1);
    if (last && last.ranges.length < MAX_LOADS) return last;
    const batch = new Batch();
    this.#waiting.push(batch);
    if (!this.#isSending) queueMicrotask(() => void this.#send());
    this.#isSending = true;
    return batch;
  }

  async #send(): Promise<void> {
    for (let batch = this.#waiting.shift(); batch; batch = this.#waiting.shift()) {
      const reply = this.channel.unary("Log/ReadBatch", { ranges: batch.ranges }, batch.deadline - now());
      batch.pages = (await reply.catch(() => undefined))?.response.pages ?? [];
      batch.done.notify();
    }
    this.#isSending = false;
  }
}
