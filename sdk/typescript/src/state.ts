/** The application's state machine, and the checks around its methods. */
import type { Entry } from "./entry.js";
import { messageOf, warn } from "./errors.js";
import * as validate from "./validate.js";

/** The state, and how an entry changes it. All methods are synchronous. They may call the client, but not wait for it. */
export interface StateMachine {
  /**
   * Applies an entry. The effect and the result must depend only on the state and the entry. Reject a command by the result. For
   * an entry that cannot be parsed, throw an InvalidEntryError before changing the state. Any other error stops the replica.
   */
  apply(entry: Entry): unknown;
  /** Serializes the whole state. */
  snapshot(): string | Uint8Array;
  /** Replaces the whole state by one that `snapshot` returned. A start from a checkpoint calls it. */
  restore(state: Buffer): void;
}

/** Thrown by `apply` for an entry that it cannot parse. Every replica skips the entry with a warning; its proposer gets the error. */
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
  constructor(method: keyof StateMachine, index: number, cause: unknown) {
    super(`the state machine failed in ${method} at index ${index}: ${messageOf(cause)}`, { cause });
    this.index = index;
  }
}

/** What the proposer of an entry gets. */
export type ApplyOutcome = { result: unknown } | { error: InvalidEntryError };

export function validateMachine(value: unknown, name: string): void {
  if (typeof value !== "object" || value === null)
    throw validate.wrongType(name, "an object with apply, snapshot and restore", value);
  for (const method of ["apply", "snapshot", "restore"] as const) {
    validate.synchronousFunction((value as StateMachine)[method], `${name}.${method}`);
  }
}

/** Rejects a promise from a function that is not declared async, and prevents its unhandled rejection. */
export function synchronous<T>(result: T, name: string): T {
  if (typeof (result as PromiseLike<unknown> | undefined)?.then !== "function") return result;
  Promise.resolve(result).catch(() => undefined);
  throw new TypeError(`${name} must be synchronous, but returned a promise`);
}

export function applyEntry(machine: StateMachine, entry: Entry): ApplyOutcome {
  if (entry.system) return { result: undefined };
  const { index } = entry;
  try {
    return { result: synchronous(machine.apply(entry), "apply") };
  } catch (cause) {
    if (!(cause instanceof InvalidEntryError)) throw new MachineFailedError("apply", index, cause);
    const error = new InvalidEntryError(`entry ${index} is invalid and was skipped: ${cause.message}`, { cause });
    warn(error.message);
    return { error: Object.assign(error, { index }) };
  }
}

export function takeSnapshot(machine: StateMachine, index: number): Buffer {
  try {
    return validate.bytes(synchronous(machine.snapshot(), "snapshot"), "the result of snapshot");
  } catch (cause) {
    throw new MachineFailedError("snapshot", index, cause);
  }
}

export function restoreState(machine: StateMachine, index: number, state: Buffer): void {
  try {
    synchronous(machine.restore(state), "restore");
  } catch (cause) {
    throw new MachineFailedError("restore", index, cause);
  }
}
