/** State reads: what streams are now. The member decides whether a copy is still valid, and the reader obeys its resets. */
import type { Batcher } from "./batcher.js";
import type { Channel } from "./connect.js";
import { CONSISTENCY_OPTIONS, type ConsistencyOptions, type RequestOptions } from "./context.js";
import { decodeEntry, type Entry } from "./entry.js";
import { CompactedError, outOfDateError, outOfOrderError, SynodError } from "./errors.js";
import { encodeQuery, validateQuery } from "./query.js";
import * as validate from "./validate.js";
import { enumName, toId, toNumber } from "./wire/codec.js";
import type * as wire from "./wire/messages.js";

/** How often a read begins before it gives up on streams that keep changing. */
const MAX_ATTEMPTS = 8;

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

interface Loaded extends Matches {
  /** The lowest index from which the query can be read. */
  firstIndex: number;
  /** The state token, if all pages had the same. */
  token: wire.Uint64 | undefined;
}

/** Why the earlier pages, or the caller's copy, are out of date. */
type Reset = "changed" | "expired";

const LOAD_OPTIONS = { ...CONSISTENCY_OPTIONS, start: validate.positiveInteger };

export function changedDuringRead(): CompactedError {
  return outOfDateError("entries were deleted, redacted or expired during the read: begin it again");
}

function nextPage(request: wire.ReadRequest, page: wire.ReadResponse): wire.ReadRequest {
  const consistency = { sequential: { atLeast: toNumber(page.lastIndex) } };
  return { ...request, from: toNumber(page.next), seen: null, resumeToken: page.resumeToken ?? "", consistency };
}

/** The state reads of one query from one start. */
export class StateReader {
  readonly #batcher: Batcher;
  readonly #query: wire.Query;
  readonly #start: number;
  readonly #options: ConsistencyOptions;

  constructor(batcher: Batcher, query: unknown, given: unknown) {
    const { start = 1, ...options } = validate.options(given, LOAD_OPTIONS);
    this.#batcher = batcher;
    this.#query = encodeQuery(validateQuery(query, "query"));
    this.#start = start;
    this.#options = options;
  }

  /** Reads all pages once. `seen` is the index at which the caller's copy of the earlier matches was current. */
  async readPages(seen: number | null): Promise<Loaded | Reset> {
    const { channel } = this.#batcher;
    const consistency = channel.context.encodeConsistency(this.#options.consistency);
    // The whole log is no stream, and has no state.
    const state = Boolean(this.#query.items?.length);
    let request: wire.ReadRequest = { from: this.#start, query: this.#query, state, seen, consistency };
    const entries: Entry[] = [];
    let token: wire.Uint64 | undefined;
    for (let due = this.#start, isFirst = true; ; isFirst = false) {
      const page = await this.#batcher.page(request, this.#options);
      channel.context.observeIndex(toNumber(page.lastIndex));
      if (page.reset) return enumName("Reset", "RESET_", page.reset) === "EXPIRED" ? "expired" : "changed";
      if (isFirst && toNumber(page.stateToken) > 0) token = page.stateToken ?? undefined;
      else if (token && toId(token) !== toId(page.stateToken)) token = undefined;
      for (const entry of (page.entries ?? []).map(decodeEntry)) {
        if (entry.index < due) throw outOfOrderError(entry.index, due);
        due = entry.index + 1;
        entries.push(entry);
      }
      if (toNumber(page.next) > toNumber(page.lastIndex)) {
        return { entries, through: toNumber(page.through), firstIndex: toNumber(page.firstIndex), token };
      }
      request = nextPage(request, page);
    }
  }

  /** All matches. After a reset it begins again, unless the caller has the earlier matches. */
  async load(): Promise<Loaded> {
    const seen = this.#start > 1 ? this.#start - 1 : null;
    for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
      const loaded = await this.readPages(seen);
      if (typeof loaded === "object") return loaded;
      if (seen !== null) {
        const advice = "discard your copy, and load from index 1";
        throw outOfDateError(`entries may have been deleted, redacted or expired since the start of this load: ${advice}`);
      }
    }
    throw changedDuringRead();
  }

  /** Throws if a copy that ends before the start cannot be from a log that ends at `tail`. */
  checkStart(tail: number): void {
    if (this.#start - 1 <= tail) return;
    const message = `the log ends at index ${tail}: load from ${tail + 1} or earlier`;
    throw new SynodError({ reason: "BEYOND_TAIL", message, metadata: { tail: String(tail) } });
  }

  /** The version of a stream that has no entry from the start up to `through`, the last index of the log. */
  async earlierVersion(through: number): Promise<number> {
    this.checkStart(through);
    if (this.#start === 1) return 0;
    const request = { from: this.#start - 1, query: this.#query, state: true, consistency: { sequential: { atLeast: through } } };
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
    for (let request = first, limit = count; ; ) {
      let page: wire.ReadResponse;
      try {
        page = await channel.request("Log/Read", { ...request, reverse: true, limit }, options);
      } catch (error) {
        // The default retention has removed all earlier entries.
        if (error instanceof CompactedError && error.firstIndex > 0) return oldest;
        throw error;
      }
      channel.context.observeIndex(toNumber(page.lastIndex));
      if (page.reset) break;
      const found = page.entries ?? [];
      oldest = toNumber(found.at(-1)?.index) || oldest;
      limit -= found.length;
      if (limit === 0 || toNumber(page.next) === 0) return oldest;
      request = nextPage(request, page);
    }
  }
  throw changedDuringRead();
}
