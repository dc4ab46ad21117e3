/** One call of `decide`. */
import { type Aggregate, type Change, type Decision, initialState, type Snapshot } from "./aggregate.js";
import type { Accepted, AppendResult } from "./append/job.js";
import { decodeEntry } from "./entry.js";
import { hasReason, isRetryable, NotAppendedError } from "./errors.js";
import type { StateReader } from "./load.js";
import { cloneEntry, type StreamCache, StreamCopy } from "./stream-cache.js";
import { now, sleep } from "./wait.js";

/** The backoff after the second conflict and later ones, in milliseconds. */
const [MIN_CONFLICT_DELAY, MAX_CONFLICT_DELAY] = [2, 200];
/** With `CONFLICT/KEY`, a concurrent attempt of the command came first. The next lookup finds it. */
function isConflict(error: NotAppendedError): boolean {
  return ["CONDITION_FAILED", "COMPACTED"].includes(error.reason) || (error.reason === "CONFLICT" && error.resource === "KEY");
}
/** A stream of up to so many entries is loaded again as a whole, because such loads are batched. */
const SHORT_STREAM = 64;

/** The arguments of a command, and its requests. */
export interface Call<S> {
  aggregate: Aggregate<S>;
  deadline: number;
  signal: AbortSignal | undefined;
  /** The application's decision, with all options of its append. */
  decide(state: S): Change;
  reader(start: number): StateReader;
  append(change: Change, version: number, position: string | undefined): Promise<Accepted>;
  /** The append that has used the command's key; undefined if it has no key. */
  firstResult: (() => Promise<AppendResult | undefined>) | undefined;
}

export class Command<S> {
  readonly #call: Call<S>;
  /** The entries that the state is built from, unless it continues a snapshot of the application. */
  #known = new StreamCopy();
  /** Whether they go to the cache afterwards. */
  #shouldKeep = false;
  /** The log has rejected an append that was decided on the remembered entries. */
  #wasStale = false;

  constructor(call: Call<S>) {
    this.#call = call;
  }

  async runWithCache(cache: StreamCache, tag: string): Promise<Decision<S>> {
    this.#shouldKeep = cache.admit();
    this.#known = cache.take(tag) ?? this.#known;
    const { isCacheable, version } = this.#known;
    try {
      // A command with a key must not be decided if the key was used, which only a read can tell.
      const decision = isCacheable && cache.isTrusted && !this.#call.firstResult && (await this.#speculate());
      if (decision) {
        cache.record(true);
        return decision;
      }
      const current = await this.#reload(undefined);
      if (isCacheable) cache.record(version === current.version && this.#known.isCacheable && !this.#wasStale);
      return await this.run(current, (previous) => this.#reload(previous));
    } finally {
      if (this.#shouldKeep) cache.put(tag, this.#known);
    }
  }

  /** Decides until an attempt has no conflict, beginning with a state that was just read. */
  async run(current: Snapshot<S>, reload: (previous: Snapshot<S>) => Promise<Snapshot<S>>): Promise<Decision<S>> {
    const call = this.#call;
    for (let snapshot = current, delay = 0; ; snapshot = await reload(snapshot)) {
      const first = await call.firstResult?.();
      if (first) return { snapshot, appended: first };
      const change = call.decide(snapshot.state);
      if (change.entries.length === 0) return { snapshot, appended: undefined };
      try {
        return await this.#append(snapshot, change);
      } catch (error) {
        if (!(error instanceof NotAppendedError) || now() >= call.deadline) throw error;
        if (!isConflict(error)) throw error;
      }
      // The position may have been the cause, and a state that was just read needs none.
      this.#shouldKeep = false;
      this.#known.isCacheable = false;
      if (delay > 0) await sleep(delay * (1 + Math.random() / 2), [call.signal]);
      delay = Math.min(Math.max(delay * 2, MIN_CONFLICT_DELAY), MAX_CONFLICT_DELAY);
    }
  }

  /**
   * Makes an attempt on the remembered entries. The condition protects only a decision that is appended, so any other result is
   * discarded, even an exception: a stale state may be its cause.
   */
  async #speculate(): Promise<Decision<S> | undefined> {
    let snapshot: Snapshot<S>;
    let change: Change;
    try {
      snapshot = this.#fold(undefined, 0);
      change = this.#call.decide(snapshot.state);
    } catch {
      return undefined;
    }
    if (change.entries.length === 0 || change.conditions) return undefined;
    try {
      return await this.#append(snapshot, change);
    } catch (error) {
      this.#call.signal?.throwIfAborted();
      this.#wasStale = hasReason(error, "CONDITION_FAILED");
      const isInvalid = error instanceof TypeError || error instanceof RangeError;
      const isRejected = error instanceof NotAppendedError && (isConflict(error) || !isRetryable(error));
      if (isInvalid || isRejected) return undefined;
      throw error;
    }
  }

  /** The current state, by a linearizable read. `previous` is that of the known entries. */
  async #reload(previous: Snapshot<S> | undefined): Promise<Snapshot<S>> {
    const kept = this.#known.entries.length;
    if (kept > SHORT_STREAM && (await this.#extend(this.#known))) return this.#fold(previous, previous ? kept : 0);
    this.#known = new StreamCopy();
    const { entries, through, position, isCacheable } = await this.#call.reader(1).load();
    this.#known = new StreamCopy(entries, through, position, isCacheable);
    return this.#fold(undefined, 0);
  }

  /** Adds the later entries to a copy. Returns false if the stream must be loaded from its start. */
  async #extend(copy: StreamCopy): Promise<boolean> {
    try {
      const later = await this.#call.reader(copy.through + 1).readPages(copy.position);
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
    const { entries, version, position, isCacheable } = this.#known;
    let state = previous ? previous.state : initialState(aggregate);
    for (const entry of entries.slice(skipped))
      state = aggregate.evolve(state, this.#shouldKeep && isCacheable ? cloneEntry(entry) : entry);
    return { state, version, position };
  }

  /** Appends, and updates the copy. That is lost if the outcome is unknown, also after a cancellation. */
  async #append(snapshot: Snapshot<S>, change: Change): Promise<Decision<S>> {
    // A position needs the stream's version as the only condition.
    this.#shouldKeep &&= !change.conditions;
    const known = this.#known;
    this.#known = new StreamCopy();
    try {
      const { appended, stored = [] } = await this.#call.append(
        change,
        snapshot.version,
        this.#shouldKeep && known.isCacheable ? known.position : undefined,
      );
      if (!appended.duplicate && stored.length > 0 && !stored.some((entry) => entry.tombstone)) {
        known.extend(stored.map(decodeEntry), appended.lastIndex);
        this.#known = known;
      }
      return { snapshot, appended };
    } catch (error) {
      if (error instanceof NotAppendedError) this.#known = known;
      throw error;
    }
  }
}
