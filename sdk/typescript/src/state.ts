/** The application's state machine, and the checks around its methods. */
import { createHash } from "node:crypto";
import type { Entry } from "./entry.js";
import { messageOf, warn } from "./errors.js";
import * as validate from "./validate.js";

/** The state, and how an entry changes it. All methods are synchronous. They may call the client, but not wait for it. */
export interface StateMachine {
  /**
   * Applies an entry. The effect and the result must depend only on the state and the entry. Reject a command by the result. For
   * an entry that cannot be parsed, throw an InvalidEntryError before changing the state. Any other error stops the replica, which
   * is right for a well-formed command that this release does not know.
   */
  apply(entry: Entry): unknown;
  /** Serializes the whole state. */
  snapshot(): string | Uint8Array;
  /** Replaces the whole state by one that `snapshot` returned. A start from a checkpoint calls it. */
  restore(state: Buffer): void;
  /**
   * Returns a value that is equal exactly for equal states, whatever the order of maps, and whether or not the state was restored.
   * The replica hashes it. With this method, a replica whose state differs from that of the others stops with `DIVERGED`.
   */
  digest?(): string | Uint8Array;
  /**
   * Returns a new, empty machine with its own storage. Each release must show that it can restore its own snapshot. Without a
   * scratch instance that test uses the machine itself, and a machine that has resumed from a position is not tested. The
   * instance is disposed of afterwards, if it has `Symbol.asyncDispose`, `Symbol.dispose` or `close`.
   */
  scratch?(): AnyStateMachine;
}

/** A state in chunks of any size, such as a `Readable` or a generator. Each chunk is copied before the next one is requested. */
export type SnapshotStream = Iterable<string | Uint8Array> | AsyncIterable<string | Uint8Array>;

/** A machine whose state is too large to be serialized at once. */
export interface StreamingStateMachine extends Omit<StateMachine, "snapshot" | "restore"> {
  /**
   * Captures a consistent copy of the state before it returns, so it must not be a generator itself. The chunks are read later,
   * while `apply` and `restoreFrom` may change the machine. The stream is then disposed of, like a scratch instance.
   */
  snapshot(): string | Uint8Array | SnapshotStream;
  /**
   * Replaces the whole state as it is downloaded. Queries wait meanwhile. The iteration may fail midway, and only one that has
   * reached its end is verified. After any failure the method may be called again. It takes precedence over `restore`.
   */
  restoreFrom(chunks: AsyncIterable<Buffer>): Promise<void>;
}

/** What `Replica.start` accepts: a machine with either kind of snapshot, and `restore` or `restoreFrom`. */
export type AnyStateMachine = Omit<StreamingStateMachine, "restoreFrom"> &
  (Pick<StateMachine, "restore"> | Pick<StreamingStateMachine, "restoreFrom">);

/** The names of all methods that a machine may have. */
export const METHODS = ["apply", "snapshot", "restore", "restoreFrom", "digest", "scratch"] as const;
export type MethodName = (typeof METHODS)[number];

/**
 * Thrown by `apply` for an entry that it cannot parse. Every replica skips the entry with a warning; its proposer gets the error.
 * A replica that skips an entry which another has applied stops with `DIVERGED`.
 */
export class InvalidEntryError extends Error {
  override readonly name = "InvalidEntryError";
  /** The index of the entry, in the error that the proposer gets. */
  readonly index: number | undefined;
}

/** A method of the state machine failed, and the replica has stopped. `cause` is what the method threw. */
export class MachineFailedError extends Error {
  override readonly name = "MachineFailedError";
  /** The index of the entry or checkpoint. */
  readonly index: number;
  /** @internal */
  readonly method: MethodName;

  /** @internal */
  constructor(method: MethodName, index: number, cause: unknown) {
    super(`the state machine failed in ${method} at index ${index}: ${messageOf(cause)}`, { cause });
    this.index = index;
    this.method = method;
    // The message names the method already.
    Object.defineProperty(this, "method", { enumerable: false });
  }
}

/** What the proposer of an entry gets. */
export type ApplyOutcome = { result: unknown } | { error: InvalidEntryError };

/** Whether a machine has an optional method. A property of that name that is no function is part of its state. */
export function hasMethod<K extends MethodName>(
  machine: object,
  name: K,
): machine is Required<Pick<StateMachine & StreamingStateMachine, K>> {
  return typeof Reflect.get(machine, name) === "function";
}

export function validateMachine(value: unknown, name: string): void {
  if (typeof value !== "object" || value === null)
    throw validate.wrongType(name, "an object with apply, snapshot and restore", value);
  const required = hasMethod(value, "restoreFrom") ? ["apply", "snapshot"] : ["apply", "snapshot", "restore"];
  const optional = (["digest", "scratch"] as const).filter((method) => hasMethod(value, method));
  for (const method of [...required, ...optional]) validate.synchronousFunction(Reflect.get(value, method), `${name}.${method}`);
}

/** Rejects a promise from a function that is not declared async, and prevents its unhandled rejection. */
export function synchronous<T>(result: T, name: string): T {
  if (typeof (result as PromiseLike<unknown> | undefined)?.then !== "function") return result;
  Promise.resolve(result).catch(() => undefined);
  throw new TypeError(`${name} must be synchronous, but returned a promise`);
}

/** Runs a synchronous method of the machine, and turns whatever it throws into a MachineFailedError. */
export function callMethod<T>(method: MethodName, index: number, run: () => T): T {
  try {
    return run();
  } catch (cause) {
    throw new MachineFailedError(method, index, cause);
  }
}

export function applyEntry(machine: AnyStateMachine, entry: Entry): ApplyOutcome {
  try {
    return { result: synchronous(machine.apply(entry), "apply") };
  } catch (cause) {
    if (!(cause instanceof InvalidEntryError)) throw new MachineFailedError("apply", entry.index, cause);
    return { error: skippedError(entry.index, cause) };
  }
}

/** The error for the proposer of an invalid entry. It has no cause if only other replicas have seen the entry. */
export function skippedError(index: number, cause?: InvalidEntryError): InvalidEntryError {
  const why = cause?.message ?? "the other replicas have rejected it";
  return Object.assign(new InvalidEntryError(`entry ${index} is invalid and was skipped: ${why}`, cause && { cause }), { index });
}

/** The SHA-256 of the machine's digest; null if the machine has none. */
export function digestOf(machine: AnyStateMachine, index: number): Buffer | null {
  if (!hasMethod(machine, "digest")) return null;
  return callMethod("digest", index, () => {
    const digest = validate.textOrBytes(synchronous(machine.digest(), "digest"), "the result of digest");
    return createHash("sha256").update(digest).digest();
  });
}

/** The machine's scratch instance; undefined if it cannot supply one. */
export function scratchOf(machine: AnyStateMachine, index: number): AnyStateMachine | undefined {
  if (!hasMethod(machine, "scratch")) return undefined;
  return callMethod("scratch", index, () => {
    const scratch = synchronous(machine.scratch(), "scratch");
    validateMachine(scratch, "scratch()");
    if (scratch === machine) throw new TypeError("scratch must return a new instance, not the machine itself");
    if (hasMethod(machine, "digest") && !hasMethod(scratch, "digest")) throw new TypeError("scratch() has no method digest");
    return scratch;
  });
}

/** Releases a snapshot or a scratch instance. A failure is only a warning, because the state does not depend on it. */
export async function dispose(value: object, what: string): Promise<void> {
  const methods = [Symbol.asyncDispose, Symbol.dispose, "close"].map((name): unknown => Reflect.get(value, name));
  try {
    await methods.find((method) => typeof method === "function")?.call(value);
  } catch (error) {
    warn(`${what} could not be closed: ${messageOf(error)}`);
  }
}
