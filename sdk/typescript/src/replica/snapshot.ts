/** Moving a state out of a machine and into one, in chunks, so that neither memory nor the event loop has to hold all of it. */
import { createHash } from "node:crypto";
import { Readable } from "node:stream";
import { setImmediate } from "node:timers/promises";
import { types } from "node:util";
import { CHUNK_BYTES } from "../checkpoints.js";
import {
  type AnyStateMachine,
  callMethod,
  dispose,
  hasMethod,
  MachineFailedError,
  type SnapshotStream,
  synchronous,
} from "../state.js";
import * as validate from "../validate.js";

/** Characters of a string that are encoded at once. */
const SLICE_CHARACTERS = 128 << 10;

function isStream(value: unknown): value is SnapshotStream {
  const isObject = typeof value === "object" && value !== null && !types.isArrayBufferView(value);
  return isObject && (Symbol.iterator in value || Symbol.asyncIterator in value);
}

/** The UTF-8 of a string, in slices that each have whole code points. */
function* encodeInSlices(text: string, name: string): Generator<Uint8Array> {
  for (let start = 0; start < text.length;) {
    let end = start + SLICE_CHARACTERS;
    if ((text.codePointAt(end - 1) ?? 0) > 0xffff) end += 1;
    yield validate.bytes(text.slice(start, end), name);
    start = end;
  }
}

/** A consistent copy of a machine's state. It can be read once, and must be closed. */
export class Snapshot {
  /** The last index that the state includes. */
  readonly index: number;
  readonly #parts: SnapshotStream;

  constructor(machine: AnyStateMachine, index: number) {
    this.index = index;
    this.#parts = callMethod("snapshot", index, () => {
      const state = synchronous(machine.snapshot(), "snapshot");
      if (isStream(state)) return state;
      // Bytes are copied, because a machine may return the very buffer that its next command changes.
      return [typeof state === "string" ? state : validate.bytes(state, "the result of snapshot")];
    });
    // A stream may fail before anything reads it. The reader gets that error too, so it must not end the process here.
    if (this.#parts instanceof Readable) this.#parts.on("error", () => undefined);
  }

  /** The state in chunks that fit a message. All chunks share one buffer, so each is valid only until the next is requested. */
  async *chunks(signal: AbortSignal): AsyncGenerator<Buffer> {
    const chunk = Buffer.allocUnsafe(CHUNK_BYTES);
    let filled = 0;
    for await (const part of this.#read()) {
      signal.throwIfAborted();
      for (let taken = 0; taken < part.length;) {
        const piece = part.subarray(taken, taken + CHUNK_BYTES - filled);
        chunk.set(piece, filled);
        taken += piece.length;
        filled += piece.length;
        if (filled < CHUNK_BYTES) break;
        yield chunk;
        filled = 0;
        // A source in memory never waits, so proposals would otherwise pause until its end.
        await setImmediate();
        signal.throwIfAborted();
      }
    }
    if (filled > 0) yield chunk.subarray(0, filled);
  }

  /** Like `chunks`, for a reader that may retain them. */
  async *copies(signal: AbortSignal): AsyncGenerator<Buffer> {
    for await (const chunk of this.chunks(signal)) yield Buffer.from(chunk);
  }

  async sha256(signal: AbortSignal): Promise<Buffer> {
    const hash = createHash("sha256");
    for await (const chunk of this.chunks(signal)) hash.update(chunk);
    return hash.digest();
  }

  close(): Promise<void> {
    return dispose(this.#parts, "a snapshot");
  }

  async *#read(): AsyncGenerator<Uint8Array> {
    const name = "a chunk of the snapshot";
    try {
      for await (const given of this.#parts) {
        const part = validate.textOrBytes(given, name);
        if (typeof part === "string") yield* encodeInSlices(part, name);
        else yield part;
      }
    } catch (cause) {
      throw new MachineFailedError("snapshot", this.index, cause);
    }
  }
}

/**
 * Replaces a machine's state. An error of the source takes precedence over the machine's, which cannot be expected to read a state
 * that is damaged or cut short.
 */
export async function restoreState(machine: AnyStateMachine, index: number, source: AsyncGenerator<Buffer>): Promise<void> {
  if (!hasMethod(machine, "restoreFrom")) {
    const parts: Buffer[] = [];
    for await (const part of source) parts.push(part);
    const state = Buffer.concat(parts.splice(0));
    return callMethod("restore", index, () => synchronous(machine.restore(state), "restore"));
  }
  const reader = new StateReader(source);
  let failure: MachineFailedError | undefined;
  try {
    await machine.restoreFrom(reader);
  } catch (cause) {
    failure = new MachineFailedError("restoreFrom", index, cause);
  }
  // A parser may stop before the end, but only the end shows whether the state was intact.
  await reader.drain();
  if (failure) throw failure;
}

/** Passes chunks to a machine, which can neither end their source early nor hide its error. */
class StateReader implements AsyncIterableIterator<Buffer> {
  readonly #source: AsyncGenerator<Buffer>;
  #failure: { error: unknown } | undefined;

  constructor(source: AsyncGenerator<Buffer>) {
    this.#source = source;
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  async next(): Promise<IteratorResult<Buffer>> {
    const result = await this.#source.next().catch((error: unknown) => {
      this.#failure = { error };
      throw error;
    });
    // A generator that has failed looks like one that has ended.
    if (this.#failure) throw this.#failure.error;
    return result;
  }

  async drain(): Promise<void> {
    while (!(await this.next()).done);
  }
}
