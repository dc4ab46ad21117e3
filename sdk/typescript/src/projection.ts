/** Projections: one writer copies whole appends into a read model (docs: design/clients.md, "Projections"). */
import type { Channel } from "./connect.js";
import type { Consumers } from "./consumers.js";
import type { RequestOptions } from "./context.js";
import { decodeEntry, type Entry } from "./entry.js";
import {
  CompactedError,
  canReload,
  hasReason,
  isReconnectable,
  messageOf,
  outOfDateError,
  transportError,
  warn,
} from "./errors.js";
import { FeedBuffer } from "./feed.js";
import type { HeldLock, Lock } from "./lock.js";
import { encodeQuery, type Query, validateQuery } from "./query.js";
import { type SubscribeOptions, validateUntil } from "./subscription.js";
import * as validate from "./validate.js";
import { now, type Signals, sleep, throwIfAborted, timer } from "./wait.js";
import { readMode, toNumber } from "./wire/codec.js";
import type * as wire from "./wire/messages.js";

/** A batch with so many entries takes no further message. */
const BATCH_ENTRIES = 500;
/** Milliseconds for which a batch waits for more messages after its first. */
const LINGER = 10;
/** Milliseconds between two attempts. */
const RETRY_DELAY = 500;
/** Milliseconds for releasing the lock, which otherwise expires. */
const RELEASE_TIMEOUT = 5_000;
/** The default of `ProjectOptions.handlerTimeout`. */
const HANDLER_TIMEOUT = 60_000;

/** What a read model stores in one transaction. */
export interface Batch {
  /** The matches and tombstones of whole appends. There are none if only the position has moved. */
  entries: Entry[];
  /** The position that the read model must have; empty at the beginning. */
  previous: string;
  /** The position to store in its place. */
  position: string;
  /** The read model then has every match up to this index. */
  through: number;
}

/** The data that `Client.project` keeps up to date. Each method may be async. */
export interface ReadModel {
  /** The stored position; empty if there is none. */
  position(): string | Promise<string>;
  /** In one transaction: if the stored position is `batch.previous`, stores the entries and `batch.position`. Returns whether it was. */
  apply(batch: Batch): boolean | Promise<boolean>;
  /**
   * Removes what the model has copied from entries that an erasure has redacted since. It may get an entry twice, or one that the
   * model never had. Without it, the projection stops at a redaction.
   */
  redact?(entries: Entry[]): unknown;
  /**
   * Deletes the data and the position in one transaction if the position is `previous`, and returns whether it was. It is called
   * only if the model has missed a removal or entries of a wider query, and the log can rebuild it.
   */
  reset?(previous: string): boolean | Promise<boolean>;
}

/** The options of `Client.project`. */
export interface ProjectOptions extends Pick<SubscribeOptions, "retainedOnly" | "until"> {
  /**
   * A consumer to register and advance, so that the log keeps entries until the model has them. The projection first waits for the
   * lock of this name, so any number of processes can run it, and one writes. A remote client needs `consume` and `lock`.
   */
  consumer?: string | undefined;
  /**
   * Milliseconds for which a call of the model may keep the lock; a minute by default. After that the lock is released, so that
   * another process can take over. The projection continues when the call has settled.
   */
  handlerTimeout?: number | undefined;
  /** Stops the projection, which then rejects with the signal's reason. */
  signal?: AbortSignal | undefined;
}

const PROJECT_OPTIONS = {
  consumer: validate.string,
  retainedOnly: validate.boolean,
  until: validateUntil,
  handlerTimeout: validate.positiveDuration,
  signal: validate.abortSignal,
};

/** The parts of the client that a projection uses. */
interface Log {
  readonly consumers: Consumers;
  logId(options: RequestOptions): Promise<string>;
  lock(name: string): Lock;
}

/** A message of the subscription. It ends where an append ends, so messages are merged but never split. */
type Message = Omit<Batch, "previous"> & { redacted: Entry[] };

/** Wraps an error of the application, which causes neither a retry nor a reset. */
class ModelError extends Error {}

/** If this fails, the lock expires. */
async function release(lock: HeldLock | undefined): Promise<void> {
  await lock?.release({ timeout: RELEASE_TIMEOUT }).catch(() => undefined);
}

/** One call of `project`. Whatever interrupts it, it takes the lock again and continues at the stored position. */
export class Projection {
  readonly #log: Log;
  readonly #channel: Channel;
  readonly #query: wire.Query;
  readonly #model: ReadModel;
  readonly #options: ProjectOptions;
  /** The position of the read model. */
  #position = "";
  /** The index of its consumer. */
  #recorded = 0;
  /** The lock of this attempt. */
  #lock: HeldLock | undefined;

  /** @internal */
  constructor(log: Log, channel: Channel, query: Query, model: ReadModel, options: unknown) {
    this.#query = encodeQuery(validateQuery(query, "query"));
    if (typeof model?.position !== "function" || typeof model.apply !== "function") {
      throw validate.wrongType("model", "an object with the methods position and apply", model);
    }
    this.#log = log;
    this.#channel = channel;
    this.#model = model;
    this.#options = validate.options(options, PROJECT_OPTIONS);
  }

  async run(): Promise<void> {
    const { signal } = this.#options;
    // A wrong address fails here. Later outages are waited out.
    await this.#log.logId({ signal });
    for (;;) {
      try {
        if (await this.#attempt()) return;
      } catch (error) {
        if (error instanceof ModelError) throw error.cause;
        if (!isReconnectable(error) && !hasReason(error, "LEASE_LOST")) throw error;
        warn(`the projection waits for the log: ${messageOf(error)}`);
      }
      await sleep(RETRY_DELAY, [signal, this.#channel.context.closed]);
    }
  }

  /** Holds the lock once. Resolves to whether the projection has ended. */
  async #attempt(): Promise<boolean> {
    const { consumer, signal } = this.#options;
    const lock = consumer === undefined ? undefined : await this.#log.lock(consumer).acquire({ signal });
    this.#lock = lock;
    try {
      return await this.#follow([signal, this.#channel.context.closed, lock?.signal]);
    } catch (error) {
      if (!this.#model.reset || !canReload(error)) throw error;
      warn(`the read model is out of date, and is rebuilt: ${messageOf(error)}`);
      // From now on the log keeps what the rebuild needs.
      await this.#register(true);
      validate.boolean(await this.#callModel(() => this.#model.reset?.(this.#position)), "the result of reset");
      return false;
    } finally {
      await release(lock);
    }
  }

  /** Releases the lock if the call takes too long. */
  async #callModel<T>(call: () => T | Promise<T>): Promise<T> {
    const watchdog = timer(this.#options.handlerTimeout ?? HANDLER_TIMEOUT, () => {
      warn("the read model has not returned within handlerTimeout, so another process may take over");
      void release(this.#lock);
    });
    try {
      return await call();
    } catch (cause) {
      throw new ModelError("the read model has failed", { cause });
    } finally {
      clearTimeout(watchdog);
    }
  }

  async #follow(signals: Signals): Promise<boolean> {
    // Only now: the previous holder of the lock has moved the position.
    this.#position = validate.string(await this.#callModel(() => this.#model.position()), "the result of position");
    throwIfAborted(signals);
    await this.#register(this.#position === "");
    throwIfAborted(signals);
    const buffer = new FeedBuffer<Message>(signals);
    this.#receive(buffer).catch((error: unknown) => buffer.fail(error));
    try {
      for await (const message of merge(buffer)) {
        throwIfAborted(signals);
        if (!(await this.#store(message))) {
          warn("another writer has moved the position of the read model");
          return false;
        }
        // The next holder of the lock may have begun a rebuild, and moved the consumer back.
        throwIfAborted(signals);
        await this.#advance(message.through);
      }
      return true;
    } finally {
      buffer.close();
    }
  }

  async #receive(buffer: FeedBuffer<Message>): Promise<void> {
    const { consumer = null, retainedOnly = false, until = null } = this.#options;
    // Only the member knows whether the redactions of an erasure are still to come.
    const end = until === "tail" ? { tail: {} } : { until };
    const request = { from: 1, position: this.#position, query: this.#query, mode: readMode("CHANGES"), consumer, retainedOnly };
    const stream = this.#channel.serverStream("Log/Subscribe", { ...request, ...end });
    try {
      for (let message = await stream.next([buffer.signal]); message; message = await stream.next([buffer.signal])) {
        const entries = (message.entries ?? []).map(decodeEntry);
        const redacted = (message.redacted ?? []).map(decodeEntry);
        buffer.push([{ entries, redacted, position: message.position ?? "", through: toNumber(message.through) }]);
        await buffer.writable();
      }
    } finally {
      stream.cancel();
    }
    if (until === null) throw transportError("the member ended the stream");
    buffer.end();
  }

  /** Resolves to false if another writer came first. */
  async #store({ redacted, ...message }: Message): Promise<boolean> {
    this.#channel.context.observeIndex(message.through);
    if (redacted.length > 0) {
      if (!this.#model.redact) {
        throw outOfDateError("an erasure has redacted entries that the read model may have: add the method redact to it");
      }
      await this.#callModel(() => this.#model.redact?.(redacted));
    }
    if (message.position === this.#position) return true;
    const batch = { ...message, previous: this.#position };
    this.#position = batch.position;
    return validate.boolean(await this.#callModel(() => this.#model.apply(batch)), "the result of apply");
  }

  async #register(fromStart: boolean): Promise<void> {
    const { consumer, signal } = this.#options;
    if (consumer === undefined) return;
    const { index, created } = await this.#log.consumers.register(consumer, { signal });
    this.#recorded = index;
    if (fromStart && !created) await this.#seek(consumer, 0);
  }

  async #advance(index: number): Promise<void> {
    const { consumer, signal } = this.#options;
    if (consumer === undefined || index <= this.#recorded) return;
    try {
      this.#recorded = await this.#log.consumers.advance(consumer, index, { signal });
    } catch (error) {
      if (!(error instanceof CompactedError)) throw error;
      // A removal has passed the consumer. The subscription would have failed if that concerned its query.
      await this.#seek(consumer, index);
    }
  }

  /** Moves the consumer to an index, or as close to it as the log allows. */
  async #seek(consumer: string, index: number): Promise<void> {
    try {
      this.#recorded = await this.#log.consumers.seek(consumer, index, { signal: this.#options.signal });
    } catch (error) {
      if (!(error instanceof CompactedError) || error.firstIndex <= index + 1) throw error;
      await this.#seek(consumer, error.firstIndex - 1);
    }
  }
}

/** Yields the messages that have arrived, as one. */
async function* merge(buffer: FeedBuffer<Message>): AsyncGenerator<Message> {
  let pending: Message | undefined;
  for (;;) {
    const merged: Message | undefined = pending ?? (await buffer.next({})).value;
    if (!merged) return;
    pending = undefined;
    for (const deadline = now() + LINGER; merged.entries.length < BATCH_ENTRIES;) {
      // The buffer repeats any error but the timeout at the next call.
      const message = (await buffer.next({ timeout: Math.max(0, deadline - now()) }).catch(() => undefined))?.value;
      // A message may redact entries of this batch, which must be stored first.
      if (!message || message.redacted.length > 0) {
        pending = message;
        break;
      }
      merged.entries.push(...message.entries);
      merged.position = message.position;
      merged.through = message.through;
    }
    yield merged;
  }
}
