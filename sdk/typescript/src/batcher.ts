/**
 * Sends loads of streams in batches on one stream, because a request costs far more than their entries.
 *
 * A few batches are in flight, and the loads that begin meanwhile go into the next one. A lone load is a batch of one. A batch is
 * sent after all its loads have begun, so it is linearizable for each. A load waits for a slow batch, and joins another after a
 * transient failure, so overload never multiplies requests. It gets a request of its own only if a batch cannot serve it.
 */
import type { ClientDuplexStream, Metadata, ServiceError } from "@grpc/grpc-js";
import { type Channel, logIdOf, toError } from "./connect.js";
import type { Consistency, RequestOptions } from "./context.js";
import { deadlineError, fromFailure, isRetryable, type SynodError, transportError } from "./errors.js";
import { retry } from "./retry.js";
import { Notifier, now, type Signals, timer } from "./wait.js";
import { toNumber } from "./wire/codec.js";
import type { ReadRequest, ReadResponse, ReadStreamRequest, ReadStreamResponse } from "./wire/messages.js";

const MAX_LOADS = 256;
const MAX_TAG_BYTES = 255;
/** More than one, so that a batch which waits for the disk does not delay the next. */
const BATCHES_IN_FLIGHT = 4;
/** Milliseconds after which a stream that no load waits for is ended, because it would keep the process alive. */
const IDLE_TIMEOUT = 100;

type Call = ClientDuplexStream<ReadStreamRequest, ReadStreamResponse>;

class Batch {
  readonly reads: ReadRequest[] = [];
  /** The latest of its loads. */
  deadline = 0;
  readonly done = new Notifier();
  pages: ReadResponse[] = [];
  /** A transient failure. */
  failure: SynodError | undefined;

  finish(pages: ReadResponse[], failure?: SynodError): void {
    this.pages = pages;
    // Another error may concern only one of the loads, so each is then sent alone.
    if (failure && isRetryable(failure)) this.failure = failure;
    this.done.notify();
  }
}

/** The tag of a linearizable or sequential load of one stream. */
function streamOf({ query, consistency, from }: ReadRequest): string | undefined {
  if (toNumber(from) > 1) return undefined;
  const item = query?.items?.length === 1 ? query.items[0] : undefined;
  const tag = item?.tags?.length === 1 && !item.types?.length && !item.categories?.length ? item.tags[0] : undefined;
  return tag && !consistency?.staleBounded && Buffer.byteLength(tag) <= MAX_TAG_BYTES ? tag : undefined;
}

/** The batchers of a client. Sequential loads have their own, so that they never wait for a quorum. */
export class Batchers {
  readonly channel: Channel;
  readonly linearizable: Batcher;
  readonly sequential: Batcher;

  constructor(channel: Channel) {
    this.channel = channel;
    this.linearizable = new Batcher(channel, "linearizable");
    this.sequential = new Batcher(channel, "sequential");
  }
}

/** Requests the pages of loads. Its batches have one consistency. */
export class Batcher {
  readonly channel: Channel;
  readonly #consistency: Consistency;
  /** The batches that have not been sent. */
  readonly #waiting: Batch[] = [];
  /** The batches without a response, by their ids. */
  readonly #inFlight = new Map<number, Batch>();
  #lastId = 0;
  #call: Call | undefined;
  /** The number of loads that wait for a batch. */
  #waiters = 0;
  #idleTimer: NodeJS.Timeout | undefined;

  constructor(channel: Channel, consistency: Consistency) {
    this.channel = channel;
    this.#consistency = consistency;
  }

  /** The response to a load's request. */
  async page(request: ReadRequest, options: RequestOptions): Promise<ReadResponse> {
    const { context } = this.channel;
    context.throwIfClosing();
    const { timeout = context.timeout, signal } = options;
    const policy = { deadline: now() + timeout, signals: [signal, context.closed] };
    const stream = streamOf(request);
    if (stream !== undefined) {
      const page = await retry(policy, (left) => this.#join({ stream }, policy.signals, left));
      if (page && toNumber(page.next) > 0) return page;
    }
    return (await retry(policy, (left) => this.channel.unary("Log/Read", request, left, signal))).response;
  }

  async #join(read: ReadRequest, signals: Signals, timeout: number): Promise<ReadResponse | undefined> {
    const batch = this.#openBatch();
    const position = batch.reads.push(read) - 1;
    batch.deadline = Math.max(batch.deadline, now() + timeout);
    this.#waiters += 1;
    clearTimeout(this.#idleTimer);
    try {
      if (!(await batch.done.wait(signals, timeout))) throw deadlineError();
    } finally {
      this.#waiters -= 1;
      // The stream keeps the process alive until the timer has run.
      if (this.#waiters === 0) this.#idleTimer = timer(IDLE_TIMEOUT, () => this.#onIdle()).unref();
    }
    if (batch.failure) throw batch.failure;
    return batch.pages[position];
  }

  #openBatch(): Batch {
    const last = this.#waiting.at(-1);
    if (last && last.reads.length < MAX_LOADS) return last;
    const batch = new Batch();
    this.#waiting.push(batch);
    // Loads from one tick of the event loop are sent together.
    queueMicrotask(() => this.#sendReady());
    return batch;
  }

  #sendReady(): void {
    while (this.#inFlight.size < BATCHES_IN_FLIGHT && !this.channel.context.closed.aborted) {
      const batch = this.#waiting.shift();
      if (!batch) return;
      this.#lastId += 1;
      this.#inFlight.set(this.#lastId, batch);
      this.#call ??= this.#connect();
      const timeoutMs = Math.max(Math.floor(batch.deadline - now()), 1);
      const consistency = this.channel.context.encodeConsistency(this.#consistency);
      this.#call.write({ requestId: this.#lastId, consistency, reads: batch.reads, timeoutMs });
    }
  }

  #connect(): Call {
    const call = this.channel.duplexStream("Log/ReadStream");
    const check = this.channel.context.logCheck();
    const fail = (error: SynodError | undefined): void => {
      if (!error || this.#call !== call) return;
      this.#disconnect(error);
      this.#sendReady();
    };
    call.on("metadata", (headers: Metadata) => fail(check(logIdOf(headers))));
    call.on("data", (response: ReadStreamResponse) => this.#onResponse(response));
    call.on("error", (status: ServiceError) => fail(toError(status, check)));
    call.on("end", () => fail(transportError("the member closed the stream")));
    return call;
  }

  #onResponse({ requestId, pages, failure }: ReadStreamResponse): void {
    const id = toNumber(requestId);
    this.#inFlight.get(id)?.finish(pages ?? [], failure ? fromFailure(failure) : undefined);
    this.#inFlight.delete(id);
    this.#sendReady();
  }

  #onIdle(): void {
    // Their loads have timed out or were aborted.
    this.#waiting.length = 0;
    this.#disconnect();
  }

  #disconnect(error?: SynodError): void {
    const call = this.#call;
    this.#call = undefined;
    call?.cancel();
    for (const batch of this.#inFlight.values()) batch.finish([], error);
    this.#inFlight.clear();
  }
}
