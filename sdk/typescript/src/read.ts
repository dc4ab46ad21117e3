/** Reading a range of the log, page by page. */
import type { Channel } from "./connect.js";
import { CONSISTENCY_OPTIONS, type ConsistencyOptions } from "./context.js";
import { decodeEntry, type Entry } from "./entry.js";
import { CompactedError, outOfOrderError } from "./errors.js";
import * as validate from "./validate.js";
import { throwIfAborted } from "./wait.js";
import { toNumber } from "./wire/codec.js";
import type { ReadResponse } from "./wire/messages.js";

/** The options of `Client.read`. The timeout applies to each page. */
export interface ReadOptions extends ConsistencyOptions {
  /** The maximum number of entries. By default the read ends where the log ended at its first page. */
  limit?: number | undefined;
  /** Read backwards, the newest entry first. */
  reverse?: boolean | undefined;
}

const READ_OPTIONS = { ...CONSISTENCY_OPTIONS, limit: validate.integer, reverse: validate.boolean };

/** Validates the arguments now, and reads when the result is iterated. */
export function read(channel: Channel, from: unknown, given: unknown): AsyncGenerator<Entry, void, undefined> {
  const options = validate.options(given, READ_OPTIONS);
  return entries(channel, from === undefined ? undefined : validate.integer(from, "from", options.reverse ? 0 : 1), options);
}

async function* entries(
  channel: Channel,
  from: number | undefined,
  options: ReadOptions,
): AsyncGenerator<Entry, void, undefined> {
  const { context } = channel;
  const { reverse = false } = options;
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
      page = await channel.request(
        "Log/Read",
        { from: next, limit: limit === Infinity ? 0 : limit, reverse, consistency },
        options,
      );
    } catch (error) {
      const isSeekingStart = isFirstPage && from === undefined && !reverse;
      if (!(isSeekingStart && error instanceof CompactedError && error.firstIndex > next)) throw error;
      next = error.firstIndex;
      continue;
    }
    if (isFirstPage) last = toNumber(page.lastIndex);
    const found = (page.entries ?? []).map(decodeEntry);
    if (reverse && (next === 0 || next > last)) next = last;
    context.observeIndex((reverse ? found[0] : found.at(-1))?.index ?? 0);
    for (const entry of found) {
      throwIfAborted(signals);
      if (entry.index !== next) throw outOfOrderError(entry.index, next);
      next += reverse ? -1 : 1;
      remaining -= 1;
      yield entry;
    }
    if (found.length === 0 || next === 0 || (reverse && toNumber(page.next) === 0)) return;
  }
}
