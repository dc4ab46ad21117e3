/** Checkpoints: saving and fetching the application's state at an index. */
import { createHash } from "node:crypto";
import type { Channel, ResponseStream } from "./connect.js";
import {
  CONSISTENCY_OPTIONS,
  type Consistency,
  type ConsistencyOptions,
  REQUEST_OPTIONS,
  type RequestOptions,
} from "./context.js";
import { isRetryable, localError, resourceError, type SynodError, transportError } from "./errors.js";
import { retry } from "./retry.js";
import * as validate from "./validate.js";
import { Notifier, now, onAbort, type Signals, timer } from "./wait.js";
import { toNumber } from "./wire/codec.js";
import type * as wire from "./wire/messages.js";

/** The default for how long a transfer may make no progress, in milliseconds. */
const STALL_TIMEOUT = 120_000;
/** Bytes per message; a member accepts up to 1 MiB. */
export const CHUNK_BYTES = 512 << 10;
/** The lowest expected rate, in bytes per millisecond, at which a member verifies and replicates a state. */
const MIN_RATE = (8 << 20) / 1_000;
/** Milliseconds for which the stream of a fetch stays open without a reader. */
const UNREAD_TIMEOUT = 1_000;
/** Retries after a wrong digest: a crash of the member may have damaged the part that it had received. */
const MISMATCH_RETRIES = 2;

/** A saved state. */
export interface Checkpoint {
  /** The last index that the state includes. */
  index: number;
  /** The size of the state in bytes. */
  size: number;
  /** The SHA-256 of the state, in hexadecimal. */
  sha256: string;
}

/** A checkpoint that the log lists. */
export interface ListedCheckpoint extends Checkpoint {
  /** The last index at which the state is still the same, because its machine has had no input. Read the log after it. */
  validThrough: number;
}

/** A checkpoint whose state is transferred, in chunks, when it is iterated. */
export interface CheckpointDownload extends Checkpoint, AsyncIterable<Buffer> {
  /** The whole state. */
  bytes(): Promise<Buffer>;
}

type ChunkStream = ResponseStream<wire.FetchCheckpointResponse>;

function decodeCheckpoint(checkpoint: wire.Checkpoint | null | undefined): Checkpoint {
  if (!checkpoint) throw localError("INTERNAL", "the member's response names no checkpoint");
  const { index, length, digest } = checkpoint;
  return { index: toNumber(index), size: toNumber(length), sha256: Buffer.from(digest ?? []).toString("hex") };
}

function stalledError(): SynodError {
  return resourceError("DEADLINE", "TRANSFER", "the transfer made no progress: is a quorum running, with free disk space?");
}

/** A retry policy whose deadline moves with each chunk. */
class Transfer {
  readonly signals: Signals;
  deadline = 0;
  readonly #timeout: number;
  #mismatches = 0;

  constructor(channel: Channel, { timeout = STALL_TIMEOUT, signal }: RequestOptions, size = 0) {
    this.signals = [signal, channel.context.closed];
    this.#timeout = timeout + size / MIN_RATE;
    this.extend();
  }

  extend(): void {
    this.deadline = now() + this.#timeout;
  }

  readonly shouldRetry = (error: SynodError): boolean => {
    if (error.reason === "INTERRUPTED" && error.resource === "CHECKPOINT") this.#mismatches += 1;
    return isRetryable(error) && this.#mismatches <= MISMATCH_RETRIES;
  };
}

/**
 * The application's state at an index, stored by every member. The log is never trimmed past the newest checkpoint. An
 * interrupted transfer resumes; its `timeout` is the time without progress after which it fails, two minutes by default.
 */
export class Checkpoints {
  readonly #channel: Channel;
  readonly #name: string;

  /** @internal */
  constructor(channel: Channel, name = "") {
    this.#channel = channel;
    this.#name = name;
  }

  /**
   * The checkpoints of another name. Each application on a log needs its own, and a remote client's begins with "GRANT/".
   * By default it is "default", and for a remote client "GRANT/default".
   */
  named(name: string): Checkpoints {
    return new Checkpoints(this.#channel, validate.string(name, "name"));
  }

  /** Deletes all checkpoints of this name, if there are any. They no longer hold back retention. */
  async delete(options?: RequestOptions): Promise<void> {
    await this.#channel.request(
      "Checkpoints/DeleteCheckpoints",
      { name: this.#name },
      validate.options(options, REQUEST_OPTIONS),
    );
  }

  /**
   * Saves a copy of a state that includes every entry up to `index`. Resolves when a quorum has it on disk and the log lists it.
   * It is idempotent. Fails with `CONFLICT/CHECKPOINT` if there is a newer checkpoint.
   */
  async save(index: number, state: string | Uint8Array, options?: RequestOptions): Promise<Checkpoint> {
    validate.integer(index, "index");
    const bytes = validate.bytes(state, "state");
    const checked = validate.options(options, REQUEST_OPTIONS);
    this.#channel.context.throwIfClosing();
    const checkpoint = { index, length: bytes.length, digest: createHash("sha256").update(bytes).digest() };
    const transfer = new Transfer(this.#channel, checked, bytes.length);
    return retry(transfer, async (timeout) => {
      const { response } = await this.#channel.unary("Checkpoints/GetUpload", { checkpoint }, timeout, checked.signal);
      return this.#upload(checkpoint, bytes, toNumber(response.bytes), transfer);
    });
  }

  /** Sends the state from `offset` on, in one Save request. */
  async #upload(checkpoint: Required<wire.Checkpoint>, bytes: Buffer, offset: number, transfer: Transfer): Promise<Checkpoint> {
    const finished = new Notifier();
    let outcome: { error: SynodError | undefined; response: wire.SaveCheckpointResponse | undefined } | undefined;
    const call = this.#channel.clientStream("Checkpoints/SaveCheckpoint", (error, response) => {
      outcome = { error, response };
      finished.notify();
    });
    // The callback receives every error.
    call.on("error", () => undefined);
    const write = (): void => {
      while (offset < bytes.length) {
        const chunk = bytes.subarray(offset, offset + CHUNK_BYTES);
        offset += chunk.length;
        transfer.extend();
        if (!call.write({ chunk })) return void call.once("drain", write);
      }
      call.end({ finish: { length: checkpoint.length, digest: checkpoint.digest } });
    };
    try {
      call.write({ begin: { ...checkpoint, offset, name: this.#name } });
      write();
      while (!outcome && now() < transfer.deadline) await finished.wait(transfer.signals, transfer.deadline - now());
    } finally {
      call.off("drain", write).cancel();
    }
    if (!outcome) throw stalledError();
    if (outcome.error) throw outcome.error;
    return decodeCheckpoint(outcome.response?.checkpoint);
  }

  /**
   * Saves a state whose length is not known yet. The chunks can be read only once, so a broken transfer does not resume. Each chunk
   * is sent before the next one is requested.
   * @internal
   */
  async saveStream(begin: wire.SaveBegin, chunks: AsyncIterable<Buffer>, signal: AbortSignal): Promise<void> {
    const signals = [signal, this.#channel.context.closed];
    const changed = new Notifier();
    let outcome: { error: SynodError | undefined } | undefined;
    const call = this.#channel.clientStream("Checkpoints/SaveCheckpoint", (error) => {
      outcome = { error };
      changed.notify();
    });
    // The callback receives every error.
    call.on("error", () => undefined);
    const hash = createHash("sha256");
    let length = 0;
    try {
      call.write({ begin: { ...begin, name: this.#name } });
      for await (const chunk of chunks) {
        if (outcome) break;
        hash.update(chunk);
        length += chunk.length;
        const written = changed.wait(signals, STALL_TIMEOUT);
        call.write({ chunk }, () => changed.notify());
        if (!(await written)) throw stalledError();
      }
      if (!outcome) call.end({ finish: { length, digest: hash.digest() } });
      // The member now replicates the state, which takes longer the larger it is.
      if (!outcome) await changed.wait(signals, STALL_TIMEOUT + length / MIN_RATE);
    } finally {
      call.cancel();
    }
    if (!outcome) throw stalledError();
    if (outcome.error) throw outcome.error;
  }

  /**
   * The chunks of a checkpoint that the member has named.
   * @internal
   */
  download(checkpoint: wire.Checkpoint, options: ConsistencyOptions): AsyncGenerator<Buffer> {
    return this.#download(decodeCheckpoint(checkpoint), () => undefined, options);
  }

  /** Returns the checkpoints of this name, ordered by index. */
  async list(options?: ConsistencyOptions): Promise<ListedCheckpoint[]> {
    const { consistency, ...rest } = validate.options(options, CONSISTENCY_OPTIONS);
    const request = { name: this.#name, consistency: this.#channel.context.encodeConsistency(consistency) };
    const { checkpoints } = await this.#channel.request("Checkpoints/ListCheckpoints", request, rest);
    return (checkpoints ?? []).map((listed) => {
      const checkpoint = decodeCheckpoint(listed.checkpoint);
      return { ...checkpoint, validThrough: Math.max(checkpoint.index, toNumber(listed.validThrough)) };
    });
  }

  /** Returns the checkpoint at `index`, by default the newest. Fails with `NOT_FOUND/CHECKPOINT` if there is none. */
  async fetch(index?: number, options?: ConsistencyOptions): Promise<CheckpointDownload> {
    const request = { index: index === undefined ? null : validate.integer(index, "index") };
    const checked = validate.options(options, CONSISTENCY_OPTIONS);
    this.#channel.context.throwIfClosing();
    const transfer = new Transfer(this.#channel, checked);
    const [checkpoint, opened] = await retry(transfer, () => this.#open(request, checked.consistency, transfer));
    // The first reader takes over the stream, if it comes soon. Any other opens a new one.
    let unread: ChunkStream | undefined = opened;
    const takeStream = (): ChunkStream | undefined => {
      const stream = unread;
      unread = undefined;
      clearTimeout(expiry);
      removeListener();
      return stream;
    };
    const expiry = timer(UNREAD_TIMEOUT, () => takeStream()?.cancel());
    const removeListener = onAbort(transfer.signals, () => takeStream()?.cancel());
    const chunks = (): AsyncGenerator<Buffer> => this.#download(checkpoint, takeStream, checked);
    return {
      ...checkpoint,
      [Symbol.asyncIterator]: chunks,
      bytes: async () => {
        const parts: Buffer[] = [];
        for await (const part of chunks()) parts.push(part);
        return Buffer.concat(parts);
      },
    };
  }

  async #open(
    request: wire.FetchCheckpointRequest,
    consistency: Consistency | undefined,
    transfer: Transfer,
  ): Promise<[Checkpoint, ChunkStream]> {
    const encoded = this.#channel.context.encodeConsistency(consistency);
    const stream = this.#channel.serverStream("Checkpoints/FetchCheckpoint", {
      ...request,
      name: this.#name,
      consistency: encoded,
    });
    try {
      return [decodeCheckpoint((await stream.next(transfer.signals, transfer.deadline - now()))?.checkpoint), stream];
    } catch (error) {
      stream.cancel();
      throw error;
    }
  }

  /** The chunks of a state. The last one is delivered only if the whole has the SHA-256 that the log lists. */
  async *#download(
    { index, size, sha256 }: Checkpoint,
    takeStream: () => ChunkStream | undefined,
    options: ConsistencyOptions,
  ): AsyncGenerator<Buffer> {
    const transfer = new Transfer(this.#channel, options, size);
    const hash = createHash("sha256");
    let stream = takeStream();
    let offset = 0;
    const nextChunk = async (): Promise<Buffer> => {
      try {
        stream ??= (await this.#open({ index, digest: Buffer.from(sha256, "hex"), offset }, options.consistency, transfer))[1];
        const chunk = (await stream.next(transfer.signals, transfer.deadline - now()))?.chunk;
        if (!chunk?.length) throw transportError("the stream ended before the state was complete");
        return chunk as Buffer;
      } catch (error) {
        stream?.cancel();
        stream = undefined;
        throw error;
      }
    };
    try {
      while (offset < size) {
        // The time that the reader spends on a chunk does not count.
        transfer.extend();
        const chunk = await retry(transfer, nextChunk);
        hash.update(chunk);
        offset += chunk.length;
        if (offset > size || (offset === size && hash.digest("hex") !== sha256)) {
          throw localError("DAMAGED", "the received state does not have the SHA-256 that the log lists: fetch it again");
        }
        yield chunk;
      }
    } finally {
      stream?.cancel();
    }
  }
}
