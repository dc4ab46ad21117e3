/** Reading a range of the log, page by page. */
import type { Batcher } from "./batcher.js";
import type { Channel } from "./connect.js";
import { CONSISTENCY_OPTIONS, type ConsistencyOptions } from "./context.js";
import { decodeEntry, type Entry } from "./entry.js";
import { CompactedError, outOfOrderError } from "./errors.js";
import { encodeQuery, type Query, validateQuery } from "./query.js";
import * as validate from "./validate.js";
import { throwIfAborted } from "./wait.js";
import { toNumber } from "./wire/codec.js";
import type { ReadResponse } from "./wire/messages.js";

/** How a read or a subscription treats removed entries. */
export interface ModeOptions {
  /** Return the entries that remain, instead of failing with CompactedError where the default retention has removed some. */
  retainedOnly?: boolean | undefined;
  /**
   * Return the entries as they were appended, also those of deleted streams, and fail with CompactedError if any was removed. A
   * remote client needs the permission `raw`.
   */
  raw?: boolean | undefined;
}

export const MODE_OPTIONS = { retainedOnly: validate.boolean, raw: validate.boolean };

/** The options of `Client.read`. The timeout applies to each page. */
export interface ReadOptions extends ConsistencyOptions, ModeOptions {
  /** Return and count only the entries that match. */
  query?: Query | undefined;
  /** The maximum number of entries. By default the read ends where the log ended at its first page. */
  limit?: number | undefined;
  /** Read backwards, the newest entry first. */
  reverse?: boolean | undefined;
}

/** The options of `Client.load`. The timeout applies to each page. */
export interface LoadOptions extends ConsistencyOptions {
  /** The index from which to search; by default 1. */
  start?: number | undefined;
}

/** The result of `Client.load`. */
export interface Matches {
  /** The matching entries, oldest first. */
  entries: Entry[];
  /** The log was searched up to this index. Use it as a condition's `after`. */
  through: number;
}

const READ_OPTIONS = {
  ...CONSISTENCY_OPTIONS,
  ...MODE_OPTIONS,
  query: validateQuery,
  limit: validate.integer,
  reverse: validate.boolean,
};
const LOAD_OPTIONS = { ...CONSISTENCY_OPTIONS, start: validate.positiveInteger };

/** Validates the arguments now, and reads when the result is iterated. */
export function read(channel: Channel, from: unknown, given: unknown): AsyncGenerator<Entry, void, undefined> {
  const options = validate.options(given, READ_OPTIONS);
  return entries(channel, from === undefined ? undefined : validate.integer(from, "from", options.reverse ? 0 : 1), options);
}

/** All matches from a start to the end of the log. */
export async function load(batcher: Batcher, query: unknown, given: unknown): Promise<Matches> {
  const { start = 1, ...options } = validate.options(given, LOAD_OPTIONS);
  const matches: Matches = { entries: [], through: 0 };
  const source = entries(batcher.channel, start, { ...options, query: validateQuery(query, "query") }, matches, batcher);
  for await (const entry of source) matches.entries.push(entry);
  return matches;
}

/** Sets `end.through` to the end of the log at the first page. A page may be empty before the end. */
async function* entries(
  channel: Channel,
  from: number | undefined,
  options: validate.Fields<typeof READ_OPTIONS>,
  end = { through: 0 },
  batcher?: Batcher,
): AsyncGenerator<Entry, void, undefined> {
  const { context } = channel;
  const { reverse = false, retainedOnly = false, raw = false, query } = options;
  const allowsGaps = query !== undefined || !raw;
  const signals = [options.signal, context.closed];
  let next = from ?? (reverse ? 0 : 1);
  let remaining = options.limit ?? Infinity;
  /** The end of the log at the first page. */
  let last = Infinity;
  while (remaining > 0 && next <= last) {
    const isFirstPage = last === Infinity;
    const limit = Math.min(remaining, reverse ? Infinity : last - next + 1);
    // Later pages only have to be as fresh as the first.
    const consistency = isFirstPage ? context.encodeConsistency(options.consistency) : { sequential: { atLeast: last } };
    let page: ReadResponse;
    try {
      const read = { from: next, limit: limit === Infinity ? 0 : limit, reverse, retainedOnly, raw, consistency };
      const request = { ...read, query: query ? encodeQuery(query) : null };
      page = await (batcher ? batcher.page(request, options) : channel.request("Log/Read", request, options));
    } catch (error) {
      const isSeekingStart = isFirstPage && from === undefined && !reverse;
      if (!(isSeekingStart && error instanceof CompactedError && error.firstIndex > next)) throw error;
      next = error.firstIndex;
      continue;
    }
    if (isFirstPage) last = toNumber(page.lastIndex);
    end.through = last;
    const found = (page.entries ?? []).map(decodeEntry);
    if (reverse && (next === 0 || next > last)) next = last;
    context.observeIndex(last);
    for (const entry of found) {
      throwIfAborted(signals);
      const step = reverse ? -1 : 1;
      if (allowsGaps ? (entry.index - next) * step < 0 : entry.index !== next) throw outOfOrderError(entry.index, next);
      if (entry.index > last) return;
      next = entry.index + step;
      remaining -= 1;
      yield entry;
    }
    if (allowsGaps) next = toNumber(page.next);
    if ((found.length === 0 && !allowsGaps) || next === 0 || (reverse && toNumber(page.next) === 0)) return;
  }
}
