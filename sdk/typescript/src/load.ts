/** State reads: what streams are now. The member decides whether a copy is still valid, and the reader obeys its resets. */
import type { Batcher, Batchers } from "./batcher.js";
import type { Channel } from "./connect.js";
import { CONSISTENCY_OPTIONS, type ConsistencyOptions, type RequestOptions } from "./context.js";
import { decodeEntry, type Entry } from "./entry.js";
import { CompactedError, outOfDateError, outOfOrderError, SynodError } from "./errors.js";
import { encodeQuery, validateQuery } from "./query.js";
import * as validate from "./validate.js";
import { readMode, toNumber } from "./wire/codec.js";
import type * as wire from "./wire/messages.js";

/** A read begins again once, if the log has removed a part of the state that its first page showed. */
const MAX_ATTEMPTS = 2;

/** The options of `Client.load`. The timeout applies to each page. */
export interface LoadOptions extends ConsistencyOptions {
  /**
   * The index from which to search; by default 1. A later start continues your copy of the earlier matches, and the load fails
   * with CompactedError if a deletion, a redaction or an expiry may have made that copy out of date.
   */
  start?: number | undefined;
}

/** The result of `Client.load`. */
export interface Matches {
  /** The matching entries, oldest first. */
  entries: Entry[];
  /** The log was searched up to this index. Use it as a condition's `after`. */
  through: number;
}

export interface Loaded extends Matches {
  /** The lowest index from which the query can be read. */
  firstIndex: number;
  /** The position of the last page. */
  position: string;
  isCacheable: boolean;
}

/** Why the earlier pages, or the caller's copy, are out of date. */
type Reset = "changed" | "expired";

const LOAD_OPTIONS = { ...CONSISTENCY_OPTIONS, start: validate.positiveInteger };

/** The reset that a failed read stands for. Any other error is thrown. */
function resetOf(error: unknown): Reset {
  const canReload = error instanceof CompactedError ? error.metadata["can_reload"] : undefined;
  if (canReload === undefined) throw error;
  return canReload === "true" ? "changed" : "expired";
}

function changedDuringRead(): CompactedError {
  return outOfDateError("entries were deleted, redacted or expired during the read: begin it again");
}

function nextPage(request: wire.ReadRequest, page: wire.ReadResponse): wire.ReadRequest {
  const consistency = { sequential: { atLeast: toNumber(page.lastIndex) } };
  return { ...request, from: toNumber(page.next), position: page.position ?? "", consistency };
}

/** The state reads of one query from one start. */
export class StateReader {
  readonly #batcher: Batcher;
  readonly #query: wire.Query;
  readonly #start: number;
  readonly #options: ConsistencyOptions;

  constructor(batchers: Batchers, query: unknown, given: unknown) {
    const { start = 1, ...options } = validate.options(given, LOAD_OPTIONS);
    this.#batcher = options.consistency === "sequential" ? batchers.sequential : batchers.linearizable;
    this.#query = encodeQuery(validateQuery(query, "query"));
    this.#start = start;
    this.#options = options;
  }

  /** Reads all pages once. A start after 1 continues the caller's copy, which may have a `position`. */
  async readPages(position = ""): Promise<Loaded | Reset> {
    const { channel } = this.#batcher;
    const consistency = channel.context.encodeConsistency(this.#options.consistency);
    let request: wire.ReadRequest = { from: this.#start, query: this.#query, mode: readMode("STATE"), position, consistency };
    const entries: Entry[] = [];
    for (let due = this.#start; ;) {
      const page = await this.#batcher.page(request, this.#options).catch(resetOf);
      if (typeof page === "string") return page;
      channel.context.observeIndex(toNumber(page.lastIndex));
      for (const entry of (page.entries ?? []).map(decodeEntry)) {
        if (entry.index < due) throw outOfOrderError(entry.index, due);
        due = entry.index + 1;
        entries.push(entry);
      }
      if (!page.more) {
        return {
          entries,
          through: toNumber(page.through),
          firstIndex: toNumber(page.firstIndex),
          position: page.position ?? "",
          isCacheable: page.cacheable ?? false,
        };
      }
      request = nextPage(request, page);
    }
  }

  /** All matches. After a reset it begins again, unless the caller has the earlier matches. */
  async load(): Promise<Loaded> {
    for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
      const loaded = await this.readPages();
      if (typeof loaded === "object") return loaded;
      if (this.#start > 1) {
        const advice = "discard your copy, and load from index 1";
        throw outOfDateError(`entries may have been deleted, redacted or expired since the start of this load: ${advice}`);
      }
    }
    throw changedDuringRead();
  }

  /** Throws if a copy that ends before the start cannot be from a log that ends at `tail`. */
  checkStart(tail: number): void {
    if (this.#start - 1 <= tail) return;
    const message = `the log ends at index ${tail}: if it was rolled back, discard your copy and load from the beginning`;
    throw new SynodError({ reason: "BEYOND_TAIL", message, metadata: { tail: String(tail) } });
  }

  /** The version of a stream that has no entry from the start up to `through`, the last index of the log. */
  async earlierVersion(through: number): Promise<number> {
    this.checkStart(through);
    if (this.#start === 1) return 0;
    const request = { from: this.#start - 1, query: this.#query, consistency: { sequential: { atLeast: through } } };
    const head = await startOfLast(this.#batcher.channel, request, 1, this.#options).catch((error: unknown) => {
      if (error instanceof CompactedError) return undefined;
      throw error;
    });
    // If the stream has ended between the two reads, the load fails. The copy must not get the version of a new stream.
    return head ?? Math.min((await this.load()).firstIndex - 1, through);
  }
}

/** The index of the oldest of the last `count` matches of a request. */
export async function startOfLast(
  channel: Channel,
  first: wire.ReadRequest,
  count: number,
  options: RequestOptions,
): Promise<number | undefined> {
  for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
    let oldest: number | undefined;
    for (let request = first, limit = count; ;) {
      let page: wire.ReadResponse;
      try {
        page = await channel.request("Log/Read", { ...request, reverse: true, limit }, options);
      } catch (error) {
        // The default retention has removed all earlier entries.
        if (error instanceof CompactedError && error.firstIndex > 0) return oldest;
        resetOf(error);
        break;
      }
      channel.context.observeIndex(toNumber(page.lastIndex));
      const found = page.entries ?? [];
      oldest = toNumber(found.at(-1)?.index) || oldest;
      limit -= found.length;
      if (limit === 0 || toNumber(page.next) === 0) return oldest;
      request = nextPage(request, page);
    }
  }
  throw changedDuringRead();
}
