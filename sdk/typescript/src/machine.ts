/**
 * A replicated state machine: every replica applies the entries of the log, in order, to its own copy of the state.
 *
 *     const replica = await Replica.start(log, new Store());
 *     const previous = await replica.propose("...");                // what apply returned for this entry
 *     const value = await replica.query((store) => store.get("a")); // includes every earlier proposal, of any replica
 */
import { toAppendError } from "./append/job.js";
import { type AppendOptions, validateAppendOptions } from "./append/request.js";
import { Client } from "./client.js";
import { REQUEST_OPTIONS, type RequestOptions } from "./context.js";
import { type NewEntry, validateEntry } from "./entry.js";
import { closedError, hasReason, localError, messageOf, type Reason, SynodError, warn } from "./errors.js";
import { type Position, validatePosition } from "./position.js";
import { encodeQuery, matches, type OwnedQuery, type Query, validateQuery } from "./query.js";
import { AdmissionLine } from "./replica/admission.js";
import { Follower } from "./replica/follower.js";
import { Link } from "./replica/link.js";
import { Progress } from "./replica/progress.js";
import { defaultRelease, validateRelease } from "./replica/release.js";
import { type ReplicaStatus, type StatusListener, StatusTracker } from "./replica/status.js";
import { type AnyStateMachine, MachineFailedError, synchronous, validateMachine } from "./state.js";
import * as validate from "./validate.js";
import { now, onAbort, throwIfAborted } from "./wait.js";
import { fromMilliseconds } from "./wire/codec.js";

export type { ReplicaStatus } from "./replica/status.js";
export {
  type AnyStateMachine,
  InvalidEntryError,
  MachineFailedError,
  type SnapshotStream,
  type StateMachine,
  type StreamingStateMachine,
} from "./state.js";

/** The options of `Replica.start`. The member chooses which replica saves a checkpoint. */
export interface ReplicaOptions {
  /**
   * The entries that are its commands; by default all. Other entries, and their removal, do not concern the replica. It needs
   * `checkpointName`. A release may add to the query: a proposal of the new command then waits until every live replica of that
   * name can apply it.
   */
  query?: Query | undefined;
  /**
   * The categories whose deletions and erasures the machine needs although none of its commands has a tag in them. A machine gets
   * those of the categories that its commands use without this option.
   */
  tombstones?: readonly string[] | undefined;
  /**
   * Identifies the application's code, in 1 to 64 bytes. If the digests of two releases differ, the newer one stops. All processes
   * of one build must have the same. The default is `SYNOD_RELEASE`, or else a hash of the source of the machine's classes and of the
   * program's entry file.
   */
  release?: string | undefined;
  /**
   * Called at each change of `status`, possibly before the start has resolved. It may call the replica; if it throws or rejects, the
   * process emits a warning.
   */
  onStatus?: ((status: ReplicaStatus) => unknown) | undefined;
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
  /** Save a checkpoint after this many entries of input; 10,000 by default. */
  checkpointEvery?: number | undefined;
  /** Save a checkpoint after this many milliseconds if there was any input; 5 minutes by default. */
  checkpointInterval?: number | undefined;
  /** Milliseconds without progress after which the start fails; by default the client's timeout. */
  timeout?: number | undefined;
  /** Cancels the start. It has no effect afterwards. */
  signal?: AbortSignal | undefined;
}

/** The options of `Replica.query`. */
export interface QueryOptions extends RequestOptions {
  /** Read the state as this replica has it, without a request. It works without a leader, may be stale, and waits for a restore. */
  local?: boolean | undefined;
}

function validateTombstones(value: unknown, name: string): string[] {
  const categories = validate.stringSet(value, name);
  if (categories.some((category) => category.includes(":"))) throw new RangeError(`a category of ${name} must not have a colon`);
  return categories;
}

function validateListener(value: unknown, name: string): StatusListener {
  if (typeof value !== "function") throw validate.wrongType(name, "a function", value);
  return value as StatusListener;
}

const REPLICA_OPTIONS = {
  ...REQUEST_OPTIONS,
  query: validateQuery,
  tombstones: validateTombstones,
  release: validateRelease,
  onStatus: validateListener,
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

/** A copy of the state that follows the log. */
export class Replica<M extends AnyStateMachine> implements AsyncDisposable {
  /**
   * Resolves when the replica is closed, and rejects with its error when it fails. Await it to exit with that error. If nothing
   * handles it, a failure is only a warning, and the error of every later `propose` and `query`.
   */
  readonly done: Promise<void>;
  readonly #log: Client;
  readonly #machine: M;
  readonly #query: OwnedQuery | undefined;
  /** Aborts with the error that every later call reports. */
  readonly #stop = new AbortController();
  readonly #closed = closedError("replica");
  readonly #link: Link;
  readonly #progress: Progress;
  readonly #status: StatusTracker;
  readonly #admission: AdmissionLine;
  readonly #follower: Follower;
  readonly #running: Promise<void>;

  private constructor(log: Client, machine: M, options: validate.Fields<typeof REPLICA_OPTIONS>) {
    if (options === undefined) throw new TypeError("a replica is created by Replica.start");
    const { query, position, positionTime, checkpointName = "", timeout = log.timeout } = options;
    const description = {
      release: options.release ?? defaultRelease(machine),
      query: query ? encodeQuery(query) : null,
      tombstones: options.tombstones ?? [],
      checkpointEvery: options.checkpointEvery ?? 10_000,
      checkpointInterval: fromMilliseconds(options.checkpointInterval ?? 300_000),
    };
    const stopped = this.#stop.signal;
    this.#log = log;
    this.#machine = machine;
    this.#query = query;
    this.#link = new Link(log, checkpointName, stopped);
    this.#progress = new Progress(position?.index ?? 0);
    this.#status = new StatusTracker(options.onStatus);
    this.#admission = new AdmissionLine(this.#link, this.#status);
    const parts = { machine, link: this.#link, progress: this.#progress, stopped, stop: (error: unknown) => this.#fail(error) };
    this.#follower = new Follower(parts, this.#status, { description, position, positionTime, startTimeout: timeout });
    this.done = new Promise((resolve, reject) => {
      onAbort([stopped], (reason) => (reason === this.#closed ? resolve() : reject(reason)));
    });
    this.done.catch(() => undefined);
    const removeListener = onAbort([this.#link.channel.context.closed], parts.stop);
    this.#running = this.#follower.run().finally(removeListener);
  }

  /**
   * Restores the newest checkpoint and resolves; the entries after it are applied in the background: see `waitUntilCurrent`. If the
   * log has no checkpoint, the machine's state is first saved as the initial one, so that retention cannot trim entries that the
   * state needs. That state must be the same at every replica. A used machine can be started again on the same log.
   *
   * Fails with `COMPACTED` if the log was trimmed without a checkpoint, with `DIVERGED` if this release was stopped before, and with
   * MachineFailedError if the machine fails, for example because it cannot restore its own snapshot.
   */
  static async start<M extends AnyStateMachine>(log: Client, machine: M, options?: ReplicaOptions): Promise<Replica<M>> {
    if (!(log instanceof Client)) throw validate.wrongType("log", "a Client", log);
    validateMachine(machine, "machine");
    const checked = validate.options(options, REPLICA_OPTIONS);
    if (checked.query && !checked.checkpointName) {
      throw new TypeError("query needs a checkpointName, so that the replica never restores another machine's state");
    }
    checked.signal?.throwIfAborted();
    log.requestChannel().context.throwIfClosing();
    const replica = new Replica(log, machine, checked);
    try {
      await replica.#follower.started.wait([checked.signal, replica.#stop.signal]);
    } catch (error) {
      await replica.close();
      throw error;
    }
    return replica;
  }

  /** The index of the last applied entry. */
  get applied(): number {
    return this.#progress.applied;
  }

  /** The index of the checkpoint or position that it started from; 0 for the initial state. */
  get startedFrom(): number {
    return this.#follower.startedFrom;
  }

  /** The index of the machine's newest checkpoint, as the member has last reported it. */
  get checkpoint(): number {
    return this.#status.checkpoint;
  }

  /** Whether the state is up to date. A replica that has stopped is `cut_off`. */
  get status(): ReplicaStatus {
    return this.#stop.signal.aborted ? "cut_off" : this.#status.value;
  }

  /**
   * Resolves when the status is `current`, for example before the program reports that it is ready. By default it waits without a
   * limit. Fails with `DEADLINE` at the `timeout`, and with the replica's error if that stops.
   */
  async waitUntilCurrent(options?: RequestOptions): Promise<void> {
    const { timeout = Infinity, signal } = validate.options(options, REQUEST_OPTIONS);
    const deadline = now() + timeout;
    const signals = [signal, this.#stop.signal];
    throwIfAborted(signals);
    while (this.status !== "current") {
      if (!(await this.#status.changed.wait(signals, deadline - now()))) {
        throw localError("DEADLINE", `this replica is not current, but ${this.status}: retry, or use a longer timeout`);
      }
    }
  }

  /**
   * Appends a command exactly once, and returns what `apply` returned for it. The timeout covers both steps.
   *
   * Fails as `Client.append` does; with InvalidEntryError or MachineFailedError if `apply` threw; and with ResultUnknownError if the
   * command is in the log, but this replica has stopped, has skipped it by a checkpoint, or has not applied it before the timeout
   * or the signal. `close` cancels the append; a failure of the machine does not, and closing the client waits for it.
   *
   * While a live replica of an older release cannot apply the command, the proposal waits, and so do later ones. At the timeout it
   * fails with a NotAppendedError that names that pod.
   *
   * A retry with the same `key` returns the first result, or fails with AlreadyAppliedError.
   */
  async propose(command: NewEntry, options?: AppendOptions): Promise<ReturnType<M["apply"]>> {
    const entry = validateEntry(command, "command");
    const checked = validateAppendOptions(options);
    const type = entry.type || checked.type || "";
    const tags = [...(entry.tags ?? []), ...(checked.tags ?? [])];
    if (this.#query && !matches(this.#query, type, tags)) {
      throw new RangeError("the command does not match the replica's query: give it the type or the tags");
    }
    this.#stop.signal.throwIfAborted();
    checked.signal?.throwIfAborted();
    const deadline = now() + (checked.timeout ?? this.#log.timeout);
    const proposal = { since: this.applied, append: new AbortController() };
    const removeListener = onAbort([checked.signal], (reason) => proposal.append.abort(reason));
    const { signal } = proposal.append;
    this.#progress.proposals.add(proposal);
    try {
      const { firstIndex } = await (this.#admission.isNeeded
        ? this.#admission.pass({ type, tags, deadline, signal }, (timeout) =>
            this.#log.append(entry, { ...checked, timeout, signal }),
          )
        : this.#log.append(entry, { ...checked, signal }));
      return (await this.#resultAt(firstIndex, deadline, checked.signal)) as ReturnType<M["apply"]>;
    } finally {
      removeListener();
      this.#progress.proposals.delete(proposal);
    }
  }

  async #resultAt(index: number, deadline: number, signal: AbortSignal | undefined): Promise<unknown> {
    const signals = [signal, this.#stop.signal];
    const isApplied = await this.#progress.waitUntilApplied(index, deadline, signals).catch((error: unknown) => {
      if (signal?.aborted) throw new ResultUnknownError(index, "BEHIND", "the proposal was cancelled", error);
      if (error instanceof MachineFailedError && error.index === index) throw error;
      throw new ResultUnknownError(index, error instanceof SynodError ? error.reason : "CLOSED", messageOf(error), error);
    });
    if (!isApplied) throw new ResultUnknownError(index, "BEHIND", "this replica has not applied it before the timeout");
    const outcome = this.#progress.outcomeAt(index);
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
    const deadline = now() + timeout;
    const signals = [signal, this.#stop.signal];
    const progress = this.#progress;
    // A local query also yields, so that one from within `apply` cannot see a half-applied entry.
    const index = await (local ? 0 : this.#link.sync(deadline, signals));
    // A restore may begin during either wait, so both conditions are checked again until they hold together.
    while (progress.applied < index || !progress.isReadable) {
      if (!(await progress.waitUntilApplied(index, deadline, signals))) {
        throw localError("BEHIND", `this replica has applied index ${this.applied} of ${index}: retry, or use a longer timeout`);
      }
      if (!(await progress.waitUntilReadable(deadline, signals))) {
        throw localError("BEHIND", "this replica is restoring a checkpoint or checking an entry: retry, or use a longer timeout");
      }
    }
    throwIfAborted(signals);
    return synchronous(read(this.#machine), "read");
  }

  /**
   * Stops the replica; the client stays open. It never rejects. A proposal whose append is pending is cancelled, and fails with
   * OutcomeUnknownError. Later calls fail with `CLOSED`, or with an earlier failure.
   */
  async close(): Promise<void> {
    this.#stop.abort(this.#closed);
    for (const { append } of this.#progress.proposals) append.abort(toAppendError({ kind: "unknown", error: this.#closed }));
    await this.#running;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #fail(error: unknown): void {
    if (this.#stop.signal.aborted) return;
    this.#stop.abort(error);
    // The caller of a start that fails gets the error itself.
    if (this.#follower.isStarted && !hasReason(error, "CLOSED")) warn(`the replica has stopped: ${messageOf(error)}`);
  }
}
