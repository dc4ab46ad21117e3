/** One call of `decide`. */
import { type Aggregate, type Change, type Decision, initialState, type Snapshot } from "./aggregate.js";
import type { AppendResult } from "./append/job.js";
import type { Consistency } from "./context.js";
import { hasReason, isRetryable, NotAppendedError } from "./errors.js";
import type { StateReader } from "./load.js";
import { cloneEntry, SHORT_STREAM, type StreamCache, StreamCopy } from "./stream-cache.js";
import { now, sleep } from "./wait.js";

/** The backoff after the second conflict and later ones, in milliseconds. */
const [MIN_CONFLICT_DELAY, MAX_CONFLICT_DELAY] = [2, 200];
/** With `CONFLICT/KEY`, a concurrent attempt of the command came first. The next lookup finds it. */
function isConflict(error: NotAppendedError): boolean {
  return ["CONDITION_FAILED", "COMPACTED"].includes(error.reason) || (error.reason === "CONFLICT" && error.resource === "KEY");
}
/**
 * The attempts on the state of the client's own member. If that member lags, the first one conflicts, and the second has the
 * entry that it lacked.
 */
const LOCAL_ATTEMPTS = 2;

/** The result of an attempt that has appended nothing, and so may be due to a state that was out of date. */
interface Unproven<S> {
  /** The revision of the entries on which it was decided. */
  basis: string;
  /** An exception, or the state of a decision without entries. */
  result: { error: unknown } | { snapshot: Snapshot<S> };
}

/** The arguments of a command, and its requests. */
export interface Call<S> {
  aggregate: Aggregate<S>;
  deadline: number;
  signal: AbortSignal | undefined;
  /** The application's decision, with all options of its append. */
  decide(state: S): Change;
  /** Whether the call has conditions besides the stream's version. */
  hasConditions: boolean;
  reader(start: number, consistency: Consistency): StateReader;
  append(change: Change, version: number, position: string | undefined): Promise<AppendResult>;
  /** The append that has used the command's key; undefined if it has no key. */
  firstResult: (() => Promise<AppendResult | undefined>) | undefined;
}

export class Command<S> {
  readonly #call: Call<S>;
  /** The entries that the state is built from, unless it continues a snapshot of the application. */
  #known = new StreamCopy();
  readonly #cache: StreamCache;

  constructor(call: Call<S>, cache: StreamCache) {
    this.#call = call;
    this.#cache = cache;
  }

  async runWithCache(tag: string): Promise<Decision<S>> {
    this.#known = this.#cache.take(tag) ?? this.#known;
    try {
      // A command with a key must not be decided if the key was used, which only a linearizable read can tell.
      const isPlain = !this.#call.firstResult && !this.#call.hasConditions;
      const mayBeLocal = isPlain && this.#cache.isEnabled && !this.#known.canExpire;
      const earlier = mayBeLocal ? await this.#attemptLocally() : undefined;
      if (earlier && "appended" in earlier) return earlier;
      await this.#refresh("linearizable");
      if (earlier && earlier.basis === this.#known.revision()) {
        if ("error" in earlier.result) throw earlier.result.error;
        return { snapshot: earlier.result.snapshot, appended: undefined };
      }
      return await this.run(this.#fold(undefined, 0), (previous) => this.#reload(previous));
    } finally {
      this.#cache.put(tag, this.#known);
    }
  }

  /** Decides until an attempt has no conflict, beginning with a state that was just read linearizably. */
  async run(current: Snapshot<S>, reload: (previous: Snapshot<S>) => Promise<Snapshot<S>>): Promise<Decision<S>> {
    const call = this.#call;
    for (let snapshot = current, delay = 0; ; snapshot = await reload(snapshot)) {
      const first = await call.firstResult?.();
      if (first) return { snapshot, appended: first };
      const change = call.decide(snapshot.state);
      if (change.entries.length === 0) return { snapshot, appended: undefined };
      try {
        return { snapshot, appended: await call.append(change, snapshot.version, undefined) };
      } catch (error) {
        if (!(error instanceof NotAppendedError) || now() >= call.deadline) throw error;
        if (!isConflict(error)) throw error;
      }
      if (delay > 0) await sleep(delay * (1 + Math.random() / 2), [call.signal]);
      delay = Math.min(Math.max(delay * 2, MIN_CONFLICT_DELAY), MAX_CONFLICT_DELAY);
    }
  }

  /**
   * Decides on the state that the client's own member has, which costs no round trip between members. That state may be out of
   * date, and only an append proves that it was not. Without one, the command needs a linearizable read.
   */
  async #attemptLocally(): Promise<Decision<S> | Unproven<S> | undefined> {
    for (let attempt = 0; attempt < LOCAL_ATTEMPTS; attempt++) {
      const before = this.#known.version;
      try {
        await this.#refresh("sequential");
      } catch (error) {
        if (!hasReason(error, "COMPACTED")) throw error;
      }
      // No condition notices that an entry has expired.
      if (!this.#known.isCacheable) {
        this.#known = new StreamCopy();
        return undefined;
      }
      // The position has caused the conflict, and may do so again while other streams are being deleted.
      if (attempt > 0 && this.#known.version === before) return undefined;
      const basis = this.#known.revision();
      let snapshot: Snapshot<S>;
      let change: Change;
      try {
        snapshot = this.#fold(undefined, 0);
        change = this.#call.decide(snapshot.state);
      } catch (error) {
        return { basis, result: { error } };
      }
      if (change.entries.length === 0) return { basis, result: { snapshot } };
      // A position needs the stream's version as the only condition.
      if (change.conditions) return undefined;
      try {
        return { snapshot, appended: await this.#call.append(change, snapshot.version, snapshot.position) };
      } catch (error) {
        this.#call.signal?.throwIfAborted();
        if (error instanceof NotAppendedError && isConflict(error)) continue;
        const isInvalid = error instanceof TypeError || error instanceof RangeError;
        const isRejected = error instanceof NotAppendedError && !isRetryable(error);
        if (isInvalid || isRejected) return { basis, result: { error } };
        throw error;
      }
    }
    return undefined;
  }

  /** The current state. `previous` is that of the known entries. */
  async #reload(previous: Snapshot<S>): Promise<Snapshot<S>> {
    const kept = await this.#refresh("linearizable");
    return this.#fold(kept > 0 ? previous : undefined, kept);
  }

  /** Reads the stream, and returns how many of the known entries it has kept. */
  async #refresh(consistency: Consistency): Promise<number> {
    const kept = this.#known.entries.length;
    if (kept > SHORT_STREAM && (await this.#extend(this.#known, consistency))) return kept;
    this.#known = new StreamCopy();
    const { entries, through, position, isCacheable } = await this.#call.reader(1, consistency).load();
    this.#known = new StreamCopy(entries, through, position, isCacheable);
    return 0;
  }

  /** Adds the later entries to a copy. Returns false if the stream must be loaded from its start. */
  async #extend(copy: StreamCopy, consistency: Consistency): Promise<boolean> {
    try {
      const later = await this.#call.reader(copy.through + 1, consistency).readPages(copy.position);
      if (typeof later !== "object" || later.through < copy.through) return false;
      // A copy that is not cacheable was read during this call, so only a reset invalidates it.
      if (copy.isCacheable && !later.isCacheable) return false;
      copy.extend(later.entries, later.through);
      copy.position = later.position;
      return true;
    } catch (error) {
      if (hasReason(error, "COMPACTED") || hasReason(error, "BEYOND_TAIL")) return false;
      throw error;
    }
  }

  /** Applies the known entries after the first `skipped`. */
  #fold(previous: Snapshot<S> | undefined, skipped: number): Snapshot<S> {
    const { aggregate } = this.#call;
    const { entries, version, position } = this.#known;
    const isKept = this.#cache.wants(this.#known);
    let state = previous ? previous.state : initialState(aggregate);
    for (const entry of entries.slice(skipped)) state = aggregate.evolve(state, isKept ? cloneEntry(entry) : entry);
    return { state, version, position };
  }
}
