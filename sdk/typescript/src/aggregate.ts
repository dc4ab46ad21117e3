/** Aggregates: the state of a stream, and decisions on it. */
import type { AppendResult } from "./append/job.js";
import type { AppendOptions } from "./append/request.js";
import type { RequestOptions } from "./context.js";
import type { Entry, NewEntry } from "./entry.js";
import * as validate from "./validate.js";

/** How a state is derived from the entries of a stream. */
export interface Aggregate<S> {
  /** The state of a stream without entries. An object must come from a function, so that streams do not share it. */
  initial: (() => S) | Exclude<S, object>;
  /** Returns the state after an entry. It is synchronous, and must not change the state that it gets. */
  evolve(state: S, entry: Entry): S;
}

/** The state of a stream at a version. Store it anywhere, and pass it back to read only the later entries. */
export interface Snapshot<S> {
  state: S;
  /** The index of its last entry; 0 if there is none. */
  version: number;
  /** Where the stream was read: an opaque text, by which the log tells whether the state is still valid. */
  position: string;
}

/** The options of `EventStream.fold`. */
export interface FoldOptions<S> extends RequestOptions {
  /** An earlier result. One of another log or of a stream that was deleted or redacted since is ignored. */
  snapshot?: Snapshot<S> | undefined;
}

/** The options of `EventStream.decide`. */
export type DecideOptions<S> = FoldOptions<S> & Omit<AppendOptions, "condition">;

/** The options that belong to the call of `decide`, or that it sets itself. */
const CALL_OPTIONS = ["condition", "expected", "key", "mintedAt", "timeout", "signal"] as const;

/** The entries of a decision, with the options of their append that depend on the state, such as `cancel`, `ack` or `lock`. */
export interface Change extends Omit<AppendOptions, (typeof CALL_OPTIONS)[number]> {
  entries: readonly NewEntry[];
}

/** The result of a decision as a Change. It throws rather than drop an option; the append validates their values. */
export function validateChange(result: unknown, callOptions: object): Change {
  if (Array.isArray(result)) return { entries: result };
  if (!validate.isRecord(result) || !Array.isArray(result["entries"])) {
    throw validate.wrongType("the result of decide", "an array of entries, or { entries, ...options }", result);
  }
  const { entries, ...options } = result;
  for (const name of Object.keys(options)) {
    if (CALL_OPTIONS.some((option) => option === name)) throw new TypeError(`a change has no option ${name}`);
    if (name in callOptions) throw new TypeError(`${name} is set both in the call and in the change`);
    if (entries.length === 0) throw new RangeError(`a change with ${name} needs at least one entry`);
  }
  return { entries, ...options };
}

/** The result of `EventStream.decide`. */
export interface Decision<S> {
  /** The state on which the decision was made, without the new entries. For a duplicate, it may be any later state. */
  snapshot: Snapshot<S>;
  /** Undefined if the decision had no entries. */
  appended: AppendResult | undefined;
}

export function initialState<S>({ initial }: Aggregate<S>): S {
  if (typeof initial === "object" && initial !== null) {
    throw validate.wrongType("aggregate.initial", "a function that returns a new state, such as () => []", initial);
  }
  return typeof initial === "function" ? (initial as () => S)() : (initial as S);
}

export function validateSnapshot<S>(value: unknown, name: string): Snapshot<S> {
  if (!validate.isRecord(value)) throw validate.wrongType(name, "a result of fold", value);
  const { state, version, position } = value;
  return {
    state: state as S,
    version: validate.integer(version, `${name}.version`),
    position: validate.string(position, `${name}.position`),
  };
}
