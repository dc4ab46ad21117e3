/** Streams: the entries with one tag. */
import {
  type Aggregate,
  type Change,
  type DecideOptions,
  type Decision,
  type FoldOptions,
  initialState,
  type Snapshot,
  validateChange,
  validateSnapshot,
} from "./aggregate.js";
import type { Appender } from "./append/appender.js";
import type { AppendResult } from "./append/job.js";
import { APPEND_OPTIONS, type AppendOptions, rejectUndefined } from "./append/request.js";
import type { Batchers } from "./batcher.js";
import { type Call, Command } from "./command.js";
import { REQUEST_OPTIONS, type RequestOptions } from "./context.js";
import { type Entry, type NewEntry, validateEntry } from "./entry.js";
import { hasReason, outOfDateError } from "./errors.js";
import { type Loaded, type LoadOptions, StateReader } from "./load.js";
import { type Query, type QueryItem, rejectWildcard } from "./query.js";
import type { ReadOptions } from "./read.js";
import type { StreamCache } from "./stream-cache.js";
import type { Start, SubscribeOptions, Subscription } from "./subscription.js";
import type { Turns } from "./turns.js";
import * as validate from "./validate.js";
import { now } from "./wait.js";
import { toNumber } from "./wire/codec.js";
import type * as wire from "./wire/messages.js";

/** The options of an append to a stream. */
export interface StreamAppendOptions extends AppendOptions {
  /** Append only if this is the stream's version, from `load`; 0 expects an empty stream. `undefined` is an error. */
  expected?: number;
}

/** The options of `EventStream.delete`. */
export interface DeleteOptions extends Omit<StreamAppendOptions, "type" | "tags" | "delay" | "at"> {
  /** Also redact the entries that are in other streams, and purge the bytes from the volumes by the log's deadline. */
  erase?: boolean | undefined;
}

/** The result of `EventStream.load`. */
export interface History {
  /** The stream's entries, oldest first. */
  entries: Entry[];
  /**
   * The index of the stream's last entry, also if that is before `start`, or the last trimmed index if the log retains none of
   * its entries. Pass it as `expected`.
   */
  version: number;
}

/** The methods of the client that a stream uses. */
interface Log {
  readonly timeout: number;
  append(entry: NewEntry, options: AppendOptions): Promise<AppendResult>;
  appendMany(entries: readonly NewEntry[], options: AppendOptions): Promise<AppendResult>;
  read(from: number | undefined, options: ReadOptions): AsyncGenerator<Entry, void, undefined>;
  subscribe(start: Start | undefined, options: SubscribeOptions): Promise<Subscription>;
}

/** @internal What the commands of a client share. */
export interface CommandContext {
  appender: Appender;
  cache: StreamCache;
  turns: Turns;
}

const STREAM_APPEND_OPTIONS = { ...APPEND_OPTIONS, expected: validate.integer };

/** The entries with one tag, such as the events of an account. Its version is the index of its last entry. */
export class EventStream {
  readonly tag: string;
  readonly #log: Log;
  readonly #batchers: Batchers;
  readonly #commands: CommandContext;

  /** @internal */
  constructor(log: Log, batchers: Batchers, commands: CommandContext, tag: string) {
    if (validate.string(tag, "tag") === "") throw new RangeError("tag must not be empty");
    rejectWildcard(tag);
    this.#log = log;
    this.#batchers = batchers;
    this.#commands = commands;
    this.tag = tag;
  }

  /** Selects its entries. The query of several streams is an array of these. */
  get query(): QueryItem {
    return { tags: [this.tag] };
  }

  /**
   * The stream's entries, and its version. Fails with CompactedError as `Client.load` does, and with `BEYOND_TAIL` if the log
   * ends before `start - 1`.
   */
  async load(options?: LoadOptions): Promise<History> {
    const reader = new StateReader(this.#batchers, this.query, options);
    const { entries, through } = await reader.load();
    return { entries, version: entries.at(-1)?.index ?? (await reader.earlierVersion(through)) };
  }

  /**
   * The stream's current state. With a snapshot it reads only the later entries, and keeps the effect of those that have expired.
   * It fails as `load` does, and with CompactedError if the stream, or entries that the snapshot lacks, may have expired.
   */
  async fold<S>(aggregate: Aggregate<S>, options?: FoldOptions<S>): Promise<Snapshot<S>> {
    validate.synchronousFunction(aggregate?.evolve, "aggregate.evolve");
    const initial = initialState(aggregate);
    const { snapshot, ...request } = validate.options(options, { ...REQUEST_OPTIONS, snapshot: validateSnapshot<S> });
    const evolve = (state: S, entry: Entry): S => aggregate.evolve(state, entry);
    const advance = (state: S, version: number, { entries, position }: Loaded): Snapshot<S> => ({
      state: entries.reduce(evolve, state),
      version: entries.at(-1)?.index ?? version,
      position,
    });
    if (snapshot?.position && snapshot.version > 0) {
      const reader = new StateReader(this.#batchers, this.query, { ...request, start: snapshot.version + 1 });
      const loaded = await reader.readPages(snapshot.position).catch((error: unknown) => {
        if (hasReason(error, "OTHER_LOG")) return "changed";
        throw error;
      });
      if (typeof loaded === "object") {
        reader.checkStart(loaded.through);
        return advance(snapshot.state, snapshot.version, loaded);
      }
      // The application's snapshot may be the only record of the expired entries.
      if (loaded === "expired") {
        const advice = "fold without the snapshot for the state of what remains";
        throw outOfDateError(`the stream, or entries that the snapshot lacks, may have expired: ${advice}`);
      }
    }
    return advance(initial, 0, await new StateReader(this.#batchers, this.query, request).load());
  }

  /**
   * Appends the entries that `decide` returns for the stream's current state; it throws to reject the command. If another writer
   * comes first, it decides again, so `decide` must have no side effects. After the timeout that is a ConditionFailedError.
   * For options that depend on the state, it returns a `Change`.
   *
   * A client's calls for one stream take turns. Without a snapshot, `decide` first gets the state that the client's own member
   * has, which may be out of date; its result counts only if that state proves to be current.
   *
   * A `key` names the command. If an append has used it, `decide` is not called, and the result has that append's indexes as a
   * duplicate.
   */
  async decide<S>(
    aggregate: Aggregate<S>,
    decide: (state: S) => readonly NewEntry[] | Change,
    options?: DecideOptions<S>,
  ): Promise<Decision<S>> {
    validate.synchronousFunction(decide, "decide");
    rejectUndefined(options);
    const { snapshot, ...append } = validate.options(options, { ...APPEND_OPTIONS, snapshot: validateSnapshot<S> });
    if (append.condition) throw new TypeError("decide sets the condition itself: remove the option condition");
    const { timeout = this.#log.timeout, signal, key, mintedAt = null } = append;
    const deadline = now() + timeout;
    validate.synchronousFunction(aggregate?.evolve, "aggregate.evolve");
    if (typeof aggregate.initial !== "function") initialState(aggregate);
    const request = { timeout, signal };
    const { appender, cache, turns } = this.#commands;
    return await turns.run(this.tag, [signal], timeout, async () => {
      const call: Call<S> = {
        aggregate,
        deadline,
        signal,
        decide: (state) => ({ ...append, ...validateChange(decide(state), append) }),
        hasConditions: append.conditions !== undefined,
        reader: (start, consistency) => new StateReader(this.#batchers, this.query, { ...request, start, consistency }),
        append: ({ entries, ...rest }, expected, position) =>
          appender.append(
            validate.array(entries, "entries", validateEntry),
            this.#appendOptions({ ...rest, expected }),
            position,
          ),
        firstResult: key && (() => this.#firstResult({ key, mintedAt }, request)),
      };
      const command = new Command(call, cache);
      if (!snapshot) return command.runWithCache(this.tag);
      // The copy may have erased entries.
      cache.take(this.tag);
      const reload = (previous: Snapshot<S>) => this.fold(aggregate, { ...request, snapshot: previous });
      return command.run(await reload(snapshot), reload);
    });
  }

  /**
   * The append that has used a command's key. The lookup includes all that the client has read, so the command is never decided
   * on a state that has its own entries.
   */
  async #firstResult(key: wire.IdempotencyKey, options: RequestOptions): Promise<AppendResult | undefined> {
    const { channel } = this.#batchers;
    const request = { key, stream: this.tag, consistency: channel.context.encodeConsistency("sequential") };
    const { appended } = await channel.request("Log/LookupKey", request, options);
    if (!appended) return undefined;
    channel.context.observeIndex(toNumber(appended.lastIndex));
    return { firstIndex: toNumber(appended.firstIndex), lastIndex: toNumber(appended.lastIndex), duplicate: true };
  }

  /**
   * Appends an entry with the stream's tag, as `Client.append` does; `lastIndex` is the new version. With `expected`, it fails
   * with ConditionFailedError unless that is the stream's version.
   */
  async append(entry: NewEntry, options?: StreamAppendOptions): Promise<AppendResult> {
    return this.#log.append(entry, this.#appendOptions(options));
  }

  /** Appends entries with the stream's tag, all or none: see `append`. */
  async appendMany(entries: readonly NewEntry[], options?: StreamAppendOptions): Promise<AppendResult> {
    return this.#log.appendMany(entries, this.#appendOptions(options));
  }

  /**
   * Deletes the stream by appending a tombstone. Its entries are hidden at once, except from their other streams, and the stream
   * is new again. A remote client needs the permission `delete`.
   */
  async delete(options: DeleteOptions = {}): Promise<AppendResult> {
    if (!validate.isRecord(options as unknown)) throw validate.wrongType("options", "an object", options);
    const { erase = false, ...rest } = options;
    return this.append({ payload: "", tombstone: validate.boolean(erase, "erase") ? "erase" : "delete" }, rest);
  }

  #appendOptions(options: unknown): AppendOptions {
    rejectUndefined(options);
    const { expected, tags = [], ...rest } = validate.options(options, STREAM_APPEND_OPTIONS);
    const result = { ...rest, tags: [...tags, this.tag] };
    if (expected === undefined) return result;
    if (rest.condition) throw new TypeError("expected and condition exclude each other: add the stream to the condition's query");
    return { ...result, condition: { failIf: this.query, after: expected, exact: true } };
  }

  /** `Client.read` for this stream. */
  read(from?: number, options?: Omit<ReadOptions, "query">): AsyncGenerator<Entry, void, undefined> {
    return this.#log.read(from, this.#withQuery(options));
  }

  /** `Client.subscribe` for this stream. */
  async subscribe(start?: Start, options?: Omit<SubscribeOptions, "query">): Promise<Subscription> {
    return this.#log.subscribe(start, this.#withQuery(options));
  }

  #withQuery(options: unknown = {}): { query: Query } {
    if (!validate.isRecord(options)) throw validate.wrongType("options", "an object", options);
    if (options["query"] !== undefined) throw new TypeError("a stream takes no option query: use the client's method");
    return { ...options, query: this.query };
  }
}
