/**
 * A replicated state machine: every replica applies the entries of the log, in order, to its own copy of the state.
 *
 *     const replica = await Replica.start(log, new Store());
 *     const previous = await replica.propose("...");                // what apply returned for this entry
 *     const value = await replica.query((store) => store.get("a")); // includes every earlier proposal, of any replica
 */
import { setImmediate } from "node:timers/promises";
import { toAppendError } from "./append/job.js";
import { type AppendOptions, validateAppendOptions } from "./append/request.js";
import { Checkpointer, ensureCheckpoint, unrecoverableError } from "./checkpointer.js";
import type { Checkpoints } from "./checkpoints.js";
import { Client } from "./client.js";
import { REQUEST_OPTIONS, type RequestOptions } from "./context.js";
import { type Entry, type NewEntry, validateEntry } from "./entry.js";
import {
  CompactedError,
  closedError,
  deadlineError,
  hasReason,
  isReconnectable,
  localError,
  messageOf,
  type Reason,
  SynodError,
  warn,
} from "./errors.js";
import { type Position, validatePosition } from "./position.js";
import { matches, type OwnedQuery, type Query, validateQuery } from "./query.js";
import { ATTEMPT_TIMEOUT, retry } from "./retry.js";
import {
  type ApplyOutcome,
  applyEntry,
  MachineFailedError,
  restoreState,
  type StateMachine,
  synchronous,
  takeSnapshot,
  validateMachine,
} from "./state.js";
import type { Subscription } from "./subscription.js";
import * as validate from "./validate.js";
import { Notifier, now, onAbort, type Signals, throwIfAborted } from "./wait.js";

export { InvalidEntryError, MachineFailedError, type StateMachine } from "./state.js";

/** The options of `Replica.start`. Only the replica beside the leader saves checkpoints. */
export interface ReplicaOptions {
  /**
   * The entries that are its commands; by default all. Other entries, and their removal, do not concern the replica. It needs
   * `checkpointName`, and all replicas of that name must have the same query.
   */
  query?: Query | undefined;
  /**
   * For a machine that stores its state: the last entry that it has applied. The replica continues after that entry, and restores
   * a checkpoint only if the log no longer has the later ones. The start fails with `OTHER_LOG` if the position is of another
   * log, or beyond this log's end.
   */
  position?: Position | undefined;
  /** The time of the entry at `position`. With it, the start also detects a log that was rolled back and has grown again. */
  positionTime?: Date | undefined;
  /** The name of its checkpoints: see `Checkpoints.named`. */
  checkpointName?: string | undefined;
  /** Save a checkpoint after this many entries; 10,000 by default. */
  checkpointEvery?: number | undefined;
  /** Save a checkpoint after this many milliseconds if there is a new entry; 5 minutes by default. */
  checkpointInterval?: number | undefined;
  /** Milliseconds without progress after which the start fails; by default the timeouts of its requests apply. */
  timeout?: number | undefined;
  /** Cancels the start. It has no effect afterwards. */
  signal?: AbortSignal | undefined;
}

/** The options of `Replica.query`. */
export interface QueryOptions extends RequestOptions {
  /** Read the state as this replica has it, without a request. It works without a leader, and may be stale. */
  local?: boolean | undefined;
}

const REPLICA_OPTIONS = {
  ...REQUEST_OPTIONS,
  query: validateQuery,
  position: validatePosition,
  positionTime: validate.date,
  checkpointName: validate.string,
  checkpointEvery: validate.positiveInteger,
  checkpointInterval: validate.positiveDuration,
};
const QUERY_OPTIONS = { ...REQUEST_OPTIONS, local: validate.boolean };

/** The command is in the log, but this replica does not have its result. */
export class ResultUnknownError extends SynodError {
  /** The index of the command. */
  readonly index: number;

  /** @internal */
  constructor(index: number, reason: Reason, why: string, cause?: unknown) {
    super({ reason, message: `the command is in the log at index ${index}, but its result is unknown: ${why}` });
    this.index = index;
    if (cause !== undefined) this.cause = cause;
  }
}

/**
 * The command was applied, and this replica's state includes it, but its result is no longer in memory. A retry gets this error
 * again. If the machine keeps results in its state, look this one up with a local query.
 */
export class AlreadyAppliedError extends ResultUnknownError {
  /** @internal */
  constructor(index: number) {
    super(index, "CONFLICT", "it was already applied, so do not retry");
  }
}

/** The number of results that are retained for commands that are proposed again under their key. */
const RETAINED_RESULTS = 1_024;
/** Milliseconds of applying after which the event loop gets to run timers and I/O. */
const TIME_SLICE = 10;
/** Milliseconds after which a replica with a query notes its progress over entries that do not match. */
const IDLE_INTERVAL = 1_000;

/** A copy of the state that follows the log. */
export class Replica<M extends StateMachine> implements AsyncDisposable {
  /**
   * Resolves when the replica is closed, and rejects with its error when it fails. Await it to exit with that error. If nothing
   * handles it, a failure is only a warning, and the error of every later `propose` and `query`.
   */
  readonly done: Promise<void>;
  readonly #log: Client;
  readonly #machine: M;
  readonly #query: OwnedQuery | undefined;
  readonly #checkpoints: Checkpoints;
  readonly #checkpointer: Checkpointer;
  /** Aborts with the error that every later call reports. */
  readonly #stop = new AbortController();
  readonly #closed = closedError("replica");
  /** The callers that wait for an index to be applied. */
  readonly #waiters = new Map<number, Notifier>();
  /** Ordered by index. */
  readonly #outcomes = new Map<number, ApplyOutcome>();
  /** The pending proposals, the oldest first: the applied index at the start of each, and what cancels its append. */
  readonly #proposals = new Set<{ since: number; append: AbortController }>();
  #tasks: Promise<unknown> = Promise.resolve();
  #startedFrom = 0;
  #applied = 0;
  #tailInFlight: Promise<unknown> = Promise.resolve();
  #nextTail: Promise<number> | undefined;

  private constructor(
    log: Client,
    machine: M,
    checkpointEvery: number,
    checkpointName: string | undefined,
    query: OwnedQuery | undefined,
  ) {
    if (checkpointEvery === undefined) throw new TypeError("a replica is created by Replica.start");
    this.#log = log;
    this.#machine = machine;
    this.#query = query;
    this.#checkpoints = checkpointName ? log.checkpoints.named(checkpointName) : log.checkpoints;
    const { signal } = this.#stop;
    const source = {
      checkpoints: this.#checkpoints,
      signal,
      applied: () => this.#applied,
      snapshot: () => takeSnapshot(machine, this.#applied),
      fail: (error: unknown) => this.#fail(error),
    };
    this.#checkpointer = new Checkpointer(log, source, checkpointEvery);
    this.done = new Promise((resolve, reject) => {
      onAbort([signal], (reason) => (reason === this.#closed ? resolve() : reject(reason)));
    });
    this.done.catch(() => undefined);
  }

  /**
   * Restores the newest checkpoint and resolves; the entries after it are applied in the background. If the log has no checkpoint,
   * it first saves the machine's state as the initial one, at index 0, so that retention cannot trim entries that the state needs.
   * That state must be the same at every replica. A used machine can be started again on the same log.
   * If entries outside its query were removed already, it applies the commands up to there, and saves that state instead.
   *
   * Fails with `COMPACTED` if the log was trimmed without a checkpoint, and with MachineFailedError if the machine fails.
   */
  static async start<M extends StateMachine>(log: Client, machine: M, options?: ReplicaOptions): Promise<Replica<M>> {
    if (!(log instanceof Client)) throw validate.wrongType("log", "a Client", log);
    validateMachine(machine, "machine");
    const {
      query,
      position,
      positionTime,
      checkpointName,
      checkpointEvery = 10_000,
      checkpointInterval = 300_000,
      timeout,
      signal,
    } = validate.options(options, REPLICA_OPTIONS);
    if (query && !checkpointName) {
      throw new TypeError("query needs a checkpointName, so that the replica never restores another machine's state");
    }
    signal?.throwIfAborted();
    const replica = new Replica(log, machine, checkpointEvery, checkpointName, query);
    const removeListener = onAbort([signal], (reason) => replica.#stop.abort(reason));
    const subscription = await replica.#resume(position, positionTime, timeout).finally(removeListener);
    replica.#stop.signal.throwIfAborted();
    replica.#startedFrom = replica.#applied;
    const tasks = [replica.#follow(subscription), replica.#checkpointer.run(checkpointInterval)];
    replica.#tasks = Promise.all(tasks.map((task) => task.catch((error: unknown) => replica.#fail(error))));
    if (query && replica.#checkpointer.newest === 0) {
      try {
        await replica.#protectCommands({ timeout, signal });
      } catch (error) {
        await replica.close();
        throw error;
      }
    }
    return replica;
  }

  /** The index of the last applied entry. */
  get applied(): number {
    return this.#applied;
  }

  /** The index of the checkpoint or position that it started from; 0 for the initial state. */
  get startedFrom(): number {
    return this.#startedFrom;
  }

  /**
   * Appends a command exactly once, and returns what `apply` returned for it. The timeout covers both steps.
   *
   * Fails as `Client.append` does; with InvalidEntryError or MachineFailedError if `apply` threw; and with ResultUnknownError if the
   * command is in the log, but this replica has stopped, has skipped it by a checkpoint, or has not applied it before the timeout
   * or the signal. `close` cancels the append; a failure of the machine does not, and closing the client waits for it.
   *
   * A retry with the same `key` returns the first result, or fails with AlreadyAppliedError.
   */
  async propose(command: NewEntry, options?: AppendOptions): Promise<ReturnType<M["apply"]>> {
    const entry = validateEntry(command, "command");
    const checked = validateAppendOptions(options);
    if (
      this.#query &&
      !matches(this.#query, entry.type || checked.type || "", [...(entry.tags ?? []), ...(checked.tags ?? [])])
    ) {
      throw new RangeError("the command does not match the replica's query: give it the type or the tags");
    }
    this.#stop.signal.throwIfAborted();
    checked.signal?.throwIfAborted();
    const deadline = now() + (checked.timeout ?? this.#log.timeout);
    const proposal = { since: this.#applied, append: new AbortController() };
    const removeListener = onAbort([checked.signal], (reason) => proposal.append.abort(reason));
    this.#proposals.add(proposal);
    try {
      const { firstIndex } = await this.#log.append(entry, { ...checked, signal: proposal.append.signal });
      return (await this.#resultAt(firstIndex, deadline, checked.signal)) as ReturnType<M["apply"]>;
    } finally {
      removeListener();
      this.#proposals.delete(proposal);
    }
  }

  async #resultAt(index: number, deadline: number, signal: AbortSignal | undefined): Promise<unknown> {
    const isApplied = await this.#waitUntilApplied(index, deadline, [signal, this.#stop.signal]).catch((error: unknown) => {
      if (signal?.aborted) throw new ResultUnknownError(index, "BEHIND", "the proposal was cancelled", error);
      if (error instanceof MachineFailedError && error.index === index) throw error;
      throw new ResultUnknownError(index, error instanceof SynodError ? error.reason : "CLOSED", messageOf(error), error);
    });
    if (!isApplied) throw new ResultUnknownError(index, "BEHIND", "this replica has not applied it before the timeout");
    const outcome = this.#outcomes.get(index);
    if (!outcome) throw new AlreadyAppliedError(index);
    if ("error" in outcome) throw outcome.error;
    return outcome.result;
  }

  /**
   * Calls `read` with the state machine, and returns its result. The state includes every command that was acknowledged before
   * the call, at any replica. `read` must be synchronous, and should copy what it returns: the state changes afterwards.
   *
   * Fails with `BEHIND` if the replica has not caught up at the timeout.
   */
  async query<T>(read: (machine: M) => T, options?: QueryOptions): Promise<T> {
    validate.synchronousFunction(read, "read");
    const { local = false, timeout = this.#log.timeout, signal } = validate.options(options, QUERY_OPTIONS);
    const policy = { deadline: now() + timeout, signals: [signal, this.#stop.signal] };
    // A local query also yields, so that one from within `apply` cannot see a half-applied entry.
    const tail = await (local ? 0 : retry(policy, (timeout) => this.#sharedTail(policy.signals, timeout)));
    if (this.#applied < tail && !(await this.#waitUntilApplied(tail, policy.deadline, policy.signals))) {
      throw localError("BEHIND", `this replica has applied index ${this.#applied} of ${tail}: retry, or use a longer timeout`);
    }
    throwIfAborted(policy.signals);
    return synchronous(read(this.#machine), "read");
  }

  /**
   * Stops the replica; the client stays open. It never rejects. A proposal whose append is pending is cancelled, and fails with
   * OutcomeUnknownError. Later calls fail with `CLOSED`, or with an earlier failure.
   */
  async close(): Promise<void> {
    this.#stop.abort(this.#closed);
    for (const { append } of this.#proposals) append.abort(toAppendError({ kind: "unknown", error: this.#closed }));
    await this.#tasks;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #fail(error: unknown): void {
    if (this.#stop.signal.aborted) return;
    this.#stop.abort(error);
    if (!hasReason(error, "CLOSED")) warn(`the replica has stopped: ${messageOf(error)}`);
  }

  /** The last index, read after this call. Callers that arrive while one request is in flight share the next one. */
  async #sharedTail(signals: Signals, timeout: number): Promise<number> {
    this.#nextTail ??= this.#tailInFlight.then(() => {
      // It ends before an attempt of the caller does, so that the caller learns the member's reason.
      const tail = this.#readIndex({ timeout: ATTEMPT_TIMEOUT / 2, signal: this.#stop.signal });
      this.#nextTail = undefined;
      this.#tailInFlight = tail.catch(() => undefined);
      return tail;
    });
    const tail = this.#nextTail;
    const settled = new Notifier();
    const notify = (): void => settled.notify();
    tail.then(notify, notify);
    if (!(await settled.wait(signals, timeout))) throw deadlineError();
    return tail;
  }

  /**
   * The index that a linearizable query waits for. The tail would do, but a subscription reports its progress over entries that
   * do not match only about once a second.
   */
  async #readIndex(options: RequestOptions): Promise<number> {
    if (this.#query) {
      const applied = this.#applied;
      const one = { ...options, query: this.#query, raw: true, limit: 1 };
      try {
        if ((await this.#log.read(applied + 1, one).next()).done) return applied;
        for await (const last of this.#log.read(undefined, { ...one, reverse: true })) return last.index;
      } catch (error) {
        if (!(error instanceof CompactedError)) throw error;
      }
    }
    return this.#log.tail(options);
  }

  /** Resolves to false at the deadline. */
  async #waitUntilApplied(index: number, deadline: number, signals: Signals): Promise<boolean> {
    if (this.#applied >= index) return true;
    const waiters = this.#waiters.get(index) ?? new Notifier();
    this.#waiters.set(index, waiters);
    return waiters.wait(signals, deadline - now());
  }

  /** Moves the position, and wakes those who wait for an index up to it. */
  #advance(index: number): void {
    const previous = this.#applied;
    this.#applied = index;
    const reached = index === previous + 1 ? [index] : [...this.#waiters.keys()].filter((awaited) => awaited <= index);
    for (const awaited of reached) {
      this.#waiters.get(awaited)?.notify();
      this.#waiters.delete(awaited);
    }
  }

  #subscribe(options: RequestOptions): Promise<Subscription> {
    // Every replica must apply the same entries, whenever it reads them.
    return this.#log.subscribe(this.#applied + 1, { ...options, query: this.#query, raw: true });
  }

  #ensureCheckpoint(options: RequestOptions): Promise<boolean> {
    return ensureCheckpoint(this.#checkpoints, this.#applied, () => takeSnapshot(this.#machine, this.#applied), options);
  }

  /**
   * Resolves once there is a checkpoint, or the grant may not save any. The log accepts none before its last removal, so a new
   * replica with a query has to get past that first.
   */
  async #protectCommands(options: RequestOptions): Promise<void> {
    const signals = [options.signal, this.#stop.signal];
    let removed = 0;
    // The request also ends the wait if the log becomes unreachable.
    while ((await this.#checkpoints.list(options)).length === 0) {
      if (!(await this.#waitUntilApplied(removed, now() + IDLE_INTERVAL, signals))) continue;
      throwIfAborted(signals);
      const index = this.#applied;
      try {
        await this.#checkpoints.save(index, takeSnapshot(this.#machine, index), options);
        this.#checkpointer.observe(index);
        return;
      } catch (error) {
        if (error instanceof CompactedError) removed = error.firstIndex - 1;
        else if (hasReason(error, "CONFLICT", "CHECKPOINT") || hasReason(error, "PERMISSION_DENIED")) return;
        else throw error;
      }
    }
  }

  /** Continues from the machine's position if it has one and the log has the later entries, or else from a checkpoint. */
  async #resume(position: Position | undefined, time: Date | undefined, timeout: number | undefined): Promise<Subscription> {
    if (!position?.index) return this.#restoreAndSubscribe(timeout);
    const options = { timeout, signal: this.#stop.signal };
    await this.#log.checkPosition(position, options);
    if (time) await this.#checkPositionTime(position.index, time, options);
    this.#applied = position.index;
    await this.#ensureCheckpoint(options);
    try {
      return await this.#subscribe(options);
    } catch (error) {
      if (!(error instanceof CompactedError)) throw error;
      return this.#restoreAndSubscribe(timeout);
    }
  }

  /** Times never decrease along a log. A later time at or before the position was therefore appended after a rollback. */
  async #checkPositionTime(index: number, time: Date, options: RequestOptions): Promise<void> {
    for await (const entry of this.#log.read(index, { ...options, reverse: true, retainedOnly: true, limit: 1 })) {
      if (entry.time && entry.time > time) {
        const message = "the log was rolled back, and has another entry at the position: rebuild your copy, without a position";
        throw localError("OTHER_LOG", message);
      }
    }
  }

  /** The matches of the query. Meanwhile the position passes other entries, so that checkpoints do not hold those for ever. */
  async *#commands(subscription: Subscription): AsyncGenerator<Entry> {
    for (;;) {
      try {
        const { done, value } = await subscription.next({ timeout: IDLE_INTERVAL });
        if (done) return;
        yield value;
      } catch (error) {
        if (!hasReason(error, "DEADLINE")) throw error;
        this.#advance(Math.max(this.#applied, subscription.through));
        this.#checkpointer.saveIfDue();
      }
    }
  }

  /** Restores the newest checkpoint, and subscribes to the entries after the state. */
  async #restoreAndSubscribe(timeout?: number): Promise<Subscription> {
    const options = { timeout, signal: this.#stop.signal };
    let trimmedAfter = -1;
    for (;;) {
      try {
        await this.#restore(options);
        return await this.#subscribe(options);
      } catch (error) {
        // Newer checkpoints may have replaced this one during its transfer, or allowed a trim past it.
        if (hasReason(error, "NOT_FOUND", "CHECKPOINT")) continue;
        if (!(error instanceof CompactedError)) throw error;
        if (this.#applied <= trimmedAfter) throw unrecoverableError(error);
        trimmedAfter = this.#applied;
      }
    }
  }

  async #restore(options: RequestOptions): Promise<void> {
    if (!(await this.#ensureCheckpoint(options))) return;
    const checkpoint = await this.#checkpoints.fetch(undefined, options);
    const { index } = checkpoint;
    const state = await checkpoint.bytes();
    this.#stop.signal.throwIfAborted();
    if (index < this.#applied) return;
    restoreState(this.#machine, index, state);
    this.#advance(index);
    this.#checkpointer.observe(index);
  }

  /** Applies entries until the replica stops, and then rejects. */
  async #follow(first: Subscription): Promise<never> {
    const policy = { deadline: Infinity, signals: [this.#stop.signal], shouldRetry: isReconnectable };
    for (let subscription = first; ; subscription = await retry(policy, () => this.#restoreAndSubscribe())) {
      try {
        let sliceEnd = 0;
        for await (const entry of this.#query ? this.#commands(subscription) : subscription) {
          if (now() > sliceEnd) {
            await setImmediate();
            sliceEnd = now() + TIME_SLICE;
          }
          this.#apply(entry);
        }
      } catch (error) {
        // The log was trimmed up to a checkpoint while this replica was behind.
        if (!hasReason(error, "COMPACTED")) throw error;
      }
    }
  }

  #apply(entry: Entry): void {
    const { index } = entry;
    this.#stop.signal.throwIfAborted();
    try {
      this.#outcomes.set(index, applyEntry(this.#machine, entry));
    } catch (error) {
      // At once, before a query can see the half-applied state.
      this.#fail(error);
      throw error;
    }
    this.#advance(index);
    const [oldest] = this.#proposals;
    for (const retained of this.#outcomes.keys()) {
      // The index of a pending proposal is not known here: any later result may be its own.
      if (this.#outcomes.size <= RETAINED_RESULTS || retained > (oldest?.since ?? Infinity)) break;
      this.#outcomes.delete(retained);
    }
    this.#checkpointer.saveIfDue();
  }
}
