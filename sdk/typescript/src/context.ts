/** The state that all parts of one client share, and the options that all requests take. */
import { status as Code } from "@grpc/grpc-js";
import { closedError, localError, type SynodError } from "./errors.js";
import * as validate from "./validate.js";
import { fromMilliseconds } from "./wire/codec.js";
import type * as wire from "./wire/messages.js";

/**
 * How fresh a read is.
 * - `linearizable`, the default: it includes every append that any member acknowledged before the call.
 * - `sequential`: what this member has applied, but never less than this client has seen. It works without a leader.
 * - `staleBounded`: it includes every append that was acknowledged at least that many milliseconds before the call.
 */
export type Consistency = "linearizable" | "sequential" | { staleBounded: number };

/** The options of every request. */
export interface RequestOptions {
  /** Milliseconds for all attempts together, more than 0; by default the client's. */
  timeout?: number | undefined;
  /** Cancels the request, which then rejects with the signal's reason. */
  signal?: AbortSignal | undefined;
}

/** The options of every request that reads. */
export interface ConsistencyOptions extends RequestOptions {
  /** How fresh the response must be; linearizable by default. */
  consistency?: Consistency | undefined;
}

function consistency(value: unknown, name: string): Consistency {
  if (value === "linearizable" || value === "sequential") return value;
  if (validate.isRecord(value)) {
    const { staleBounded } = validate.fields(value, name, { staleBounded: validate.duration });
    if (staleBounded !== undefined) return { staleBounded };
  }
  throw validate.wrongType(name, '"linearizable", "sequential" or { staleBounded: milliseconds }', value);
}

export const REQUEST_OPTIONS = { timeout: validate.positiveDuration, signal: validate.abortSignal };
export const CONSISTENCY_OPTIONS = { ...REQUEST_OPTIONS, consistency };

/** Takes the log id of a response, and returns an error if the response must not be used. */
export type LogCheck = (logId: string | undefined) => SynodError | undefined;

export class Context {
  /** The default timeout of a request, in milliseconds. */
  readonly timeout: number;
  readonly #closed = new AbortController();
  #isClosing = false;
  #logId: string | undefined;
  /** The highest index that the client has seen: sequential reads never return an older state. */
  #highestIndex = 0;

  constructor(timeout: number, logId: string | undefined) {
    this.timeout = timeout;
    this.#logId = logId;
  }

  /** The id of the log to which the client is bound. */
  get logId(): string | undefined {
    return this.#logId;
  }

  /**
   * Returns the check for the response to a request that is sent now. A bound client sends its id, which the member checks. An
   * unbound one binds to the log of the first response, and must reject a concurrent response from another log itself.
   */
  logCheck(): LogCheck {
    return this.#logId === undefined ? (logId) => this.#bind(logId) : () => undefined;
  }

  #bind(logId: string | undefined): SynodError | undefined {
    this.#logId ??= logId;
    if (logId === undefined || logId === this.#logId) return undefined;
    const message =
      `this client is bound to log ${this.#logId}, but the member has log ${logId}, which was restored or created again: ` +
      "discard stored indexes, and create a new client";
    return localError("OTHER_LOG", message, Code.FAILED_PRECONDITION);
  }

  observeIndex(index: number): void {
    if (index > this.#highestIndex) this.#highestIndex = index;
  }

  encodeConsistency(consistency: Consistency = "linearizable"): wire.Consistency | null {
    if (consistency === "linearizable") return null;
    if (consistency === "sequential") return { sequential: { atLeast: this.#highestIndex } };
    return { staleBounded: { max: fromMilliseconds(consistency.staleBounded), atLeast: this.#highestIndex } };
  }

  /** Whether `Client.close` was called. New requests are then rejected, while those in flight continue until `closed`. */
  get isClosing(): boolean {
    return this.#isClosing;
  }

  /** Aborts, with a CLOSED error, when the client releases its connections. */
  get closed(): AbortSignal {
    return this.#closed.signal;
  }

  throwIfClosing(): void {
    if (this.#isClosing) throw closedError("client");
  }

  /** Rejects new requests, runs `drain`, and then ends everything that still waits. */
  async close(drain: () => Promise<void>): Promise<void> {
    this.#isClosing = true;
    await drain();
    this.#closed.abort(closedError("client"));
  }
}
