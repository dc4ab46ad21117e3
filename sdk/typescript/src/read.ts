/** Reading a range of the log, page by page. */
import type { Channel } from "./connect.js";
import { CONSISTENCY_OPTIONS, type ConsistencyOptions } from "./context.js";
import { decodeEntry, type Entry } from "./entry.js";
import { CompactedError, outOfOrderError } from "./errors.js";
import { encodeQuery, type Query, validateQuery } from "./query.js";
import * as validate from "./validate.js";
import { throwIfAborted } from "./wait.js";
import { readMode, toNumber } from "./wire/codec.js";
import type { ReadRequest, ReadResponse } from "./wire/messages.js";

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
  /**
   * Leave out tombstones and expired entries, as `load` does. The read then fails with CompactedError if one of the query's streams
   * ends or is redacted between two pages.
   */
  state?: boolean | undefined;
}

const READ_OPTIONS = {
  ...CONSISTENCY_OPTIONS,
  ...MODE_OPTIONS,
  query: validateQuery,
  limit: validate.integer,
  reverse: validate.boolean,
  state: validate.boolean,
};

/** Validates the arguments now, and reads when the result is iterated. */
export function read(channel: Channel, from: unknown, given: unknown): AsyncGenerator<Entry, void, undefined> {
  const options = validate.options(given, READ_OPTIONS);
  if (options.state && options.raw) throw new RangeError("state and raw exclude each other");
  return entries(channel, from === undefined ? undefined : validate.integer(from, "from", options.reverse ? 0 : 1), options);
}

/** A page may be empty before the end. */
async function* entries(
  channel: Channel,
  from: number | undefined,
  options: validate.Fields<typeof READ_OPTIONS>,
): AsyncGenerator<Entry, void, undefined> {
  const { context } = channel;
  const { reverse = false, retainedOnly = false, raw = false, state = false, query } = options;
  const mode = readMode(raw ? "RAW" : state ? "STATE" : "EVENTS");
  const allowsGaps = query !== undefined || !raw;
  const signals = [options.signal, context.closed];
  let next = from ?? (reverse ? 0 : 1);
  let remaining = options.limit ?? Infinity;
  /** The end of the log at the first page. */
  let last = Infinity;
  /** From the previous page. The member then reports a removal that has overtaken this read. */
  let position = "";
  while (remaining > 0 && next <= last) {
    const isFirstPage = last === Infinity;
    const limit = Math.min(remaining, reverse ? Infinity : last - next + 1);
    // Later pages only have to be as fresh as the first.
    const consistency = isFirstPage ? context.encodeConsistency(options.consistency) : { sequential: { atLeast: last } };
    if (state && isFirstPage && !reverse && next > 1) {
      // Unlike a load, this read skips the earlier entries, so their changes do not concern it.
      position = (await channel.request("Log/Tail", { consistency }, options)).position ?? "";
    }
    let page: ReadResponse;
    try {
      const start = isFirstPage && from === undefined && next === 1 ? 0 : next;
      const read = { from: start, limit: limit === Infinity ? 0 : limit, reverse, retainedOnly, consistency };
      const request: ReadRequest = { ...read, mode, position, query: query ? encodeQuery(query) : null };
      page = await channel.request("Log/Read", request, options);
    } catch (error) {
      const isSeekingStart = isFirstPage && from === undefined && !reverse;
      if (!(isSeekingStart && error instanceof CompactedError && error.firstIndex > next)) throw error;
      next = error.firstIndex;
      continue;
    }
    if (isFirstPage) last = toNumber(page.lastIndex);
    position = page.position ?? "";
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
