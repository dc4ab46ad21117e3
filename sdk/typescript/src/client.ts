/** The client. */
import { Appender } from "./append/appender.js";
import type { AppendResult } from "./append/job.js";
import type { AppendOptions } from "./append/request.js";
import { Batchers } from "./batcher.js";
import { Checkpoints } from "./checkpoints.js";
import { Channel, type ConnectionEvent } from "./connect.js";
import { Consumers } from "./consumers.js";
import { CONSISTENCY_OPTIONS, type ConsistencyOptions, Context, REQUEST_OPTIONS, type RequestOptions } from "./context.js";
import { type Endpoint, endpointTarget, socketTarget, type Target, targetFromEnvironment } from "./endpoint.js";
import { type Entry, type NewEntry, validateEntry } from "./entry.js";
import { localError, messageOf, noClusterError, warn } from "./errors.js";
import { type CommandContext, EventStream } from "./event-stream.js";
import { type ListOptions, listStreams, listTypes, type StreamInfo } from "./listing.js";
import { type LoadOptions, type Matches, StateReader } from "./load.js";
import { type ListLocksOptions, Lock, type LockInfo, listLocks } from "./lock.js";
import { type LocksWatch, watchLocks } from "./lock-watch.js";
import type { Position } from "./position.js";
import { Projection, type ProjectOptions, type ReadModel } from "./projection.js";
import type { Query } from "./query.js";
import { listQueues, Queue, type QueueInfo } from "./queues/queue.js";
import { QueueSet } from "./queues/set.js";
import { type ReadOptions, read } from "./read.js";
import { type RoleWatch, watchRole } from "./role.js";
import { listSchedules, Schedule, type ScheduleInfo } from "./schedule.js";
import { DEFAULT_CACHE_BYTES, StreamCache } from "./stream-cache.js";
import { type Start, type SubscribeOptions, type Subscription, subscribe } from "./subscription.js";
import { Table } from "./table.js";
import { Turns } from "./turns.js";
import * as validate from "./validate.js";
import { enumName, field, toId, toNumber } from "./wire/codec.js";

const DEFAULT_TIMEOUT = 30_000;

/** The options of a client. */
export interface ClientOptions {
  /** The path or `unix://` address of a member's socket. */
  socket?: string | undefined;
  /** The client port of a log. Without it or `socket`, the client uses `SYNOD_ENDPOINT`, or else `SYNOD_SOCKET`. */
  endpoint?: Endpoint | undefined;
  /** The default timeout of every request, in milliseconds; 30,000 by default. */
  timeout?: number | undefined;
  /** A stored result of `logId()`. By default the client binds to the log of its first response. */
  logId?: string | undefined;
  /**
   * Bounds the memory in which `decide` remembers the entries of long streams; 16 MiB by default. With 0 it remembers nothing,
   * and always begins with a linearizable read.
   */
  decideCacheBytes?: number | undefined;
}

function validateLogId(value: unknown, name: string): string {
  const logId = validate.string(value, name);
  if (!/^[!-~]{1,256}$/.test(logId))
    throw new RangeError(`${name} must be a value that logId() returned: printable ASCII, not empty`);
  return logId;
}

const CLIENT_OPTIONS = {
  socket: socketTarget,
  endpoint: endpointTarget,
  timeout: validate.positiveDuration,
  logId: validateLogId,
  decideCacheBytes: validate.integer,
};

/** The range of the log at the client's member. */
export interface Bounds {
  /** The first index that can be read; `lastIndex + 1` if there is none. */
  firstIndex: number;
  /** The last index; 0 if the log is empty. */
  lastIndex: number;
}

/** What a member knows about itself and its cluster. */
export interface Status {
  /** Its id, as `synod` commands print it. */
  member: string;
  /** The name of its pod. */
  name: string;
  /** Only an `active` member serves requests. */
  state: "unspecified" | "uninitialized" | "joining" | "recovering" | "active" | "quarantined" | "removed" | "halted";
  role: "unspecified" | "none" | "learner" | "follower" | "candidate" | "leader";
  /** The id of the leader, if it is known. */
  leader: string | undefined;
  /** The newest leadership that it has applied. */
  fencingEpoch: number;
  /** The last index that it has applied. */
  lastIndex: number;
  /** Whether it is active and has caught up since its start. */
  ready: boolean;
  /** Why it is not ready; empty if it is. */
  reason: string;
  /** The version of its program. */
  version: string;
  /** The id of the member's log, which may differ from the client's; undefined if it belongs to no cluster. */
  logId: string | undefined;
}

/**
 * A client of a log, to be shared by a whole process. It connects at the first request, and reconnects.
 *
 * Arguments are validated and copied before a method returns. An invalid one is a TypeError or RangeError: methods that return
 * a promise reject with it, the others throw it. A failed request is a SynodError.
 */
export class Client implements AsyncDisposable {
  /** Durable named positions that hold back trimming. */
  readonly consumers: Consumers;
  /** Saved states of the application. */
  readonly checkpoints: Checkpoints;
  readonly #context: Context;
  readonly #batchers: Batchers;
  readonly #requests: Channel;
  readonly #channels: Channel[] = [];
  readonly #appender: Appender;
  readonly #commands: CommandContext;
  readonly #listeners = new Set<(event: ConnectionEvent) => unknown>();
  #closing: Promise<void> | undefined;

  constructor(options?: ClientOptions) {
    const { socket, endpoint, timeout = DEFAULT_TIMEOUT, logId, decideCacheBytes } = validate.options(options, CLIENT_OPTIONS);
    if (socket && endpoint) throw new TypeError("pass either socket or endpoint, not both");
    const target = socket ?? endpoint ?? targetFromEnvironment();
    this.#context = new Context(timeout, logId);
    // Appends and checkpoints have their own connections, so that readers cannot delay them.
    this.#requests = this.#addChannel(target);
    this.#batchers = new Batchers(this.#requests);
    this.#appender = new Appender(this.#addChannel(target));
    const cache = new StreamCache(decideCacheBytes ?? DEFAULT_CACHE_BYTES);
    this.#commands = { appender: this.#appender, cache, turns: new Turns() };
    this.checkpoints = new Checkpoints(this.#addChannel(target));
    this.consumers = new Consumers(this.#requests);
  }

  #addChannel(target: Target): Channel {
    const channel = new Channel(target, this.#context, (event) => this.#emit(event));
    this.#channels.push(channel);
    return channel;
  }

  /** Calls the listeners outside of the gRPC library's callback, so that they can neither re-enter nor break it. */
  #emit(event: ConnectionEvent): void {
    for (const listener of this.#listeners) {
      Promise.resolve(event)
        .then(listener)
        .catch((error: unknown) => warn(`a connection listener failed: ${messageOf(error)}`));
    }
  }

  /** @internal */
  requestChannel(): Channel {
    return this.#requests;
  }

  /** The default timeout of every request, in milliseconds. */
  get timeout(): number {
    return this.#context.timeout;
  }

  /**
   * Appends an entry exactly once. It retries until the timeout, across a change of the leader, a broken connection or a restart
   * of the member. A client's appends without a key enter the log in the order of the calls, also if they are not awaited.
   *
   * Fails with NotAppendedError (or its subclass ConditionFailedError) if nothing was appended, and with
   * OutcomeUnknownError if that is unknown. A cancelled append may have been appended.
   */
  async append(entry: NewEntry, options?: AppendOptions): Promise<AppendResult> {
    return await this.#appender.append([validateEntry(entry, "entry")], options);
  }

  /** Appends entries at consecutive indexes, all or none: at most 4,096 entries and 1 MiB. Fails as `append` does. */
  async appendMany(entries: readonly NewEntry[], options?: AppendOptions): Promise<AppendResult> {
    return await this.#appender.append(validate.array(entries, "entries", validateEntry), options);
  }

  /**
   * The entries from index `from` to the end of the log. By default it starts at the first retained entry; with `reverse`, by
   * default or from 0, at the last one. The first request is sent when the result is iterated.
   */
  read(from?: number, options?: ReadOptions): AsyncGenerator<Entry, void, undefined> {
    return read(this.#requests, from, options);
  }

  /**
   * All entries that match `query`, and the index up to which the log was searched. To append only if they are still all, pass
   * `condition: { failIf: query, after: through }`. Tombstones and expired entries are left out.
   *
   * Fails with CompactedError if the start has been trimmed: it never returns a part of the history as the whole.
   */
  async load(query: Query, options?: LoadOptions): Promise<Matches> {
    const { entries, through } = await new StateReader(this.#batchers, query, options).load();
    return { entries, through };
  }

  /** The stream of the entries with this tag. It sends no request: a stream needs no creation. */
  stream(tag: string): EventStream {
    return new EventStream(this, this.#batchers, this.#commands, tag);
  }

  /** The streams that have entries, in the byte order of their names. All pages show the log at one index. */
  streams(options?: ListOptions): Promise<StreamInfo[]> {
    return listStreams(this.#requests, options);
  }

  /** The types of the stored entries, in byte order. */
  types(options?: ConsistencyOptions): Promise<string[]> {
    return listTypes(this.#requests, options);
  }

  /** The work queue with this name. It sends no request: see `Queue.create`. */
  queue(name: string): Queue {
    return new Queue(this.#requests, name);
  }

  /**
   * 1 to 256 queues for one worker. In an array, a queue supplies jobs only while those before it have none available. With an
   * object, the queues that have jobs are chosen in proportion to their weights, so that none starves.
   */
  queueSet(queues: readonly string[] | Readonly<Record<string, number>>): QueueSet {
    return new QueueSet(this.#requests, queues);
  }

  /** All queues and their states, ordered by name. */
  queues(options?: ConsistencyOptions): Promise<QueueInfo[]> {
    return listQueues(this.#requests, options);
  }

  /** The schedule with this name. It sends no request: see `Schedule.put`. */
  schedule(name: string): Schedule {
    return new Schedule(this.#requests, name);
  }

  /** All schedules, ordered by name. */
  schedules(options?: ConsistencyOptions): Promise<ScheduleInfo[]> {
    return listSchedules(this.#requests, options);
  }

  /** The lock with this name. It sends no request: see `Lock.acquire`. */
  lock(name: string): Lock {
    return new Lock(this.#requests, name);
  }

  /** The locks that are held, ordered by name. */
  locks(options?: ListLocksOptions): Promise<LockInfo[]> {
    return listLocks(this.#requests, options);
  }

  /** Watches the locks whose names begin with `prefix`. It reconnects by itself. The signal ends the watch with its reason. */
  watchLocks(options?: Pick<ListLocksOptions, "prefix" | "signal">): LocksWatch {
    return watchLocks(this.#requests, options);
  }

  /** The key-value table with this name, which has no colon. It sends no request: a table needs no creation. */
  table(name: string): Table {
    return new Table(this.#requests, (tag) => this.stream(tag), name);
  }

  /**
   * Subscribes to the entries from `start` on, including future ones. Resolves when the member has accepted the subscription; its
   * start and end are then fixed. It reconnects by itself, and never skips or repeats an entry.
   */
  subscribe(start: Start = "first", options?: SubscribeOptions): Promise<Subscription> {
    return subscribe(this.#requests, start, options);
  }

  /**
   * Keeps a read model up to date with the matches of `query`, in batches of whole appends. Once it has started, it waits out
   * outages. It rejects with the errors of the model, with `OTHER_LOG` after a restore, and with CompactedError if the model cannot
   * be brought up to date.
   */
  async project(query: Query, model: ReadModel, options?: ProjectOptions): Promise<void> {
    await new Projection(this, this.#requests, query, model, options).run();
  }

  /**
   * Rejects with `OTHER_LOG` unless the position belongs to this log, or to one from which it has taken over by switchovers,
   * which keep indexes valid. A position beyond the end of the log does not belong to it.
   */
  async checkPosition(position: Position, options?: RequestOptions): Promise<void> {
    await this.#checkLogId(position, options);
    if (position.index === 0) return;
    // The first read needs no leader. The second tells a member that lags from a log that has lost entries.
    for (const consistency of ["sequential", "linearizable"] as const) {
      if ((await this.tail({ ...options, consistency })) >= position.index) return;
    }
    const message = "the position is beyond the end of the log, which was rolled back: rebuild your copy, without a position";
    throw localError("OTHER_LOG", message);
  }

  async #checkLogId(position: Position, options?: RequestOptions): Promise<void> {
    if (position.logId === (await this.logId(options))) return;
    const { response } = await this.#requests.withRetries(options ?? {}, (timeout) =>
      this.#requests.unary("Cluster/ServerInfo", {}, timeout, options?.signal),
    );
    if (!response.succession?.includes(position.logId)) {
      throw localError("OTHER_LOG", "the position belongs to another log: rebuild your copy, without a position");
    }
  }

  /** The range of the log. */
  async bounds(options?: ConsistencyOptions): Promise<Bounds> {
    const { consistency, ...rest } = validate.options(options, CONSISTENCY_OPTIONS);
    const response = await this.#requests.request(
      "Log/Tail",
      { consistency: this.#context.encodeConsistency(consistency) },
      rest,
    );
    const lastIndex = toNumber(response.lastIndex);
    this.#context.observeIndex(lastIndex);
    return { firstIndex: toNumber(response.firstIndex), lastIndex };
  }

  /** The last index; 0 if the log is empty. */
  async tail(options?: ConsistencyOptions): Promise<number> {
    return (await this.bounds(options)).lastIndex;
  }

  /** Makes this client's `sequential` reads include at least `index`: for an index of this log from another process. */
  notBefore(index: number): void {
    this.#context.observeIndex(validate.integer(index, "index"));
  }

  /**
   * The id of the log to which the client is bound; an unbound client asks the member. Store it with any index that you keep
   * outside the log, and pass it to the next client: after a restore, that client's requests fail with `OTHER_LOG`.
   */
  async logId(options?: RequestOptions): Promise<string> {
    const checked = validate.options(options, REQUEST_OPTIONS);
    return this.#requests.withRetries(checked, async (timeout) => {
      // Every grant allows this request.
      if (this.#context.logId === undefined) await this.#requests.unary("Cluster/ServerInfo", {}, timeout, checked.signal);
      if (this.#context.logId === undefined) throw noClusterError();
      return this.#context.logId;
    });
  }

  /** What the member knows about itself and its cluster. It responds in every state, and whichever log it has. */
  async status(options?: RequestOptions): Promise<Status> {
    const checked = validate.options(options, REQUEST_OPTIONS);
    const { response, logId } = await this.#requests.withRetries(checked, (timeout) =>
      this.#requests.unary("Cluster/Status", {}, timeout, checked.signal),
    );
    return {
      member: toId(response.member ?? 0),
      name: response.name ?? "",
      state: enumName("MemberState", "MEMBER_STATE_", response.state).toLowerCase() as Status["state"],
      role: enumName("Role", "ROLE_", response.role).toLowerCase() as Status["role"],
      leader: toId(field(response, "leader")),
      fencingEpoch: toNumber(response.fencingEpoch),
      lastIndex: toNumber(response.lastIndex),
      ready: response.ready ?? false,
      reason: response.reason ?? "",
      version: response.version ?? "",
      logId,
    };
  }

  /** Watches whether the member leads, for work that only one replica should do. The signal ends the watch with its reason. */
  watchRole(options?: Pick<RequestOptions, "signal">): RoleWatch {
    return watchRole(this.#requests, options);
  }

  /**
   * Calls `listener` when a connection to the member changes. It may call the client; if it throws or rejects, the process
   * emits a warning. Returns a function that removes the listener.
   */
  onConnection(listener: (event: ConnectionEvent) => unknown): () => void {
    if (typeof listener !== "function") throw validate.wrongType("listener", "a function", listener);
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }

  /**
   * Waits for the appends in flight, at most for the client's timeout, and closes the connections. Whatever still waits, and every
   * later request, fails with `CLOSED`.
   */
  close(): Promise<void> {
    this.#closing ??= this.#context
      .close(() => this.#appender.close())
      .then(() => {
        for (const channel of this.#channels) channel.close();
      });
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
