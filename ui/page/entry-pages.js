// Finds and reads the page of entries that a URL selects.

import { count, timestamp } from "./format.js";
import { PAGE_ENTRIES, firstPage, indexAt, readBounds, readEntry, scan } from "./log.js";

/** How many newer entries are shown above the target of a jump. */
const CONTEXT_ENTRIES = 5;
/** Nothing in the log announces that an entry has expired, so the entries on a page are read again at this age. */
const REREAD_MS = 2_000;

/**
 * @typedef {{ index: number, tombstone?: string }} Entry
 * @typedef {{ first_index: number, last_index: number }} Bounds
 * @typedef {{ to: number | null, from: number | null, at: number | null, time: string | null }} Position
 * @typedef {{ filter: object, position: Position, isLive: boolean }} Selection
 * @typedef {{ index?: number, outside?: { warning: string, isAfterEnd: boolean } }} Location
 * @typedef {object} Range
 * @property {Entry[]} entries Newest first.
 * @property {number} low The lowest index that was searched for them.
 * @property {number} high The highest one.
 * @property {number} readAt When the oldest of them was read.
 * @property {number} [target] The index that a jump has asked for, which may have no entry.
 * @property {Location["outside"]} [outside] Set if the position is outside the log.
 * @typedef {Range & { first: number, last: number }} Page A range, with the bounds of the log.
 */

/**
 * @param {Selection} selection
 * @param {Page | undefined} previous The last result for the same selection.
 * @param {AbortSignal} signal
 * @returns {Promise<Page>}
 */
export async function loadPage(selection, previous, signal) {
  const bounds = await readBounds(signal);
  const { first_index: first, last_index: last } = bounds;
  const range = last < first ? { entries: [], low: first, high: last, readAt: 0 } : await readRange(selection, previous, bounds, signal);
  return { ...range, entries: range.entries.filter(({ index }) => index >= first), low: Math.max(range.low, first), first, last };
}

/**
 * @param {Selection} selection
 * @param {Page | undefined} previous
 * @param {Bounds} bounds
 * @param {AbortSignal} signal
 * @returns {Promise<Range>}
 */
async function readRange({ filter, position, isLive }, previous, bounds, signal) {
  const known = previous && previous.high >= bounds.first_index && previous.readAt > 0 ? previous : undefined;
  if (isLive) return followTail(filter, known && await reread(filter, known, signal), bounds, signal);
  const waitsForEntries = known?.outside?.isAfterEnd && bounds.last_index > known.last;
  const isTrimmed = known && bounds.first_index > Math.max(known.first, known.low);
  if (known && !waitsForEntries && !isTrimmed) return reread(filter, known, signal);
  return readAround(filter, position, bounds, signal);
}

/**
 * Returns the range with what is left of its entries, if it is time to check that.
 * @param {object} filter
 * @param {Range} range
 * @param {AbortSignal} signal
 */
async function reread(filter, range, signal) {
  if (Date.now() - range.readAt < REREAD_MS || !range.entries.length) return range;
  const [from, until] = [range.entries[0].index, range.entries[range.entries.length - 1].index];
  const { entries, next } = await scan({ filter, from, until, reverse: true }, signal);
  return { ...range, entries, low: next >= until ? next + 1 : range.low, readAt: Date.now() };
}

/**
 * Reads only what is newer than `known`, and skips what would not fit on the page.
 * @param {object} filter
 * @param {Range | undefined} known
 * @param {Bounds} bounds
 * @param {AbortSignal} signal
 * @returns {Promise<Range>}
 */
async function followTail(filter, known, bounds, signal) {
  const { first_index: first, last_index: last } = bounds;
  // After a failover, the new member may lag behind for a moment.
  if (known && last <= known.high) return known;
  const { entries, next } = await scan({ filter, from: last, until: known ? known.high + 1 : first, reverse: true }, signal);
  if (!known || next > known.high) return { entries, low: next + 1, high: last, readAt: Date.now() };
  // A tombstone may hide or redact entries that are on the page.
  if (known.entries.length && entries.some((entry) => entry.tombstone)) return followTail(filter, undefined, bounds, signal);
  const all = [...entries, ...known.entries];
  const shown = firstPage(all);
  return { entries: shown, low: shown.length < all.length ? shown.at(-1).index : known.low, high: last, readAt: known.readAt };
}

/**
 * Reads the page at a position, or at the nearest end of the log if the position is outside it.
 * @param {object} filter
 * @param {Position} position
 * @param {Bounds} bounds
 * @param {AbortSignal} signal
 * @returns {Promise<Range>}
 */
async function readAround(filter, position, bounds, signal) {
  const { first_index: first, last_index: last } = bounds;
  const older = (from, limit = PAGE_ENTRIES) => scan({ filter, from, until: first, limit, reverse: true }, signal);
  const newer = (from, limit = PAGE_ENTRIES) => scan({ filter, from, until: last, limit, reverse: false }, signal);
  const { index = 0, outside } = await locate(position, bounds, signal);
  const range = (entries, low, high) => ({ entries, low, high: Math.min(high, last), outside, readAt: Date.now() });
  const nearestEnd = outside?.isAfterEnd ? { to: last, from: null } : { to: null, from: first };
  const { to, from } = outside ? nearestEnd : position;
  if (to !== null) {
    const { entries, next } = await older(to);
    return range(entries, next + 1, to);
  }
  if (from !== null) {
    const { entries, next } = await newer(from);
    return range(entries.reverse(), from, next - 1);
  }
  const after = await newer(index, CONTEXT_ENTRIES + 1);
  const before = await older(index - 1, PAGE_ENTRIES - after.entries.length);
  // A time stands for the first match from then on, but an index only for its own entry.
  const target = position.at ?? after.entries[0]?.index;
  return { ...range([...after.entries.reverse(), ...before.entries], before.next + 1, after.next - 1), target };
}

/**
 * Finds a position in a log that is not empty.
 * @param {Position} position
 * @param {Bounds} bounds
 * @param {AbortSignal} signal
 * @returns {Promise<Location>}
 */
async function locate({ to, from, at, time }, bounds, signal) {
  const { first_index: first, last_index: last } = bounds;
  const index = to ?? from ?? at;
  if (index === null) return locateTime(Date.parse(time ?? ""), bounds, signal);
  if (Number.isNaN(index)) throw new Error("The index in the address is not valid.");
  if (index >= first && index <= last) return { index };
  const warning = index > 0 && index < first ? `Entry ${count(index)} was removed.` : `The log has no entry ${count(index)}.`;
  return { outside: { warning, isAfterEnd: index > last } };
}

/**
 * @param {number} time Milliseconds since 1970.
 * @param {Bounds} bounds
 * @param {AbortSignal} signal
 * @returns {Promise<Location>}
 */
async function locateTime(time, bounds, signal) {
  if (Number.isNaN(time)) throw new Error("The time in the address is not valid.");
  const index = await indexAt(time, bounds, signal);
  if (index > bounds.first_index && index < bounds.last_index) return { index };
  const found = (await readEntry(index, signal))?.time;
  const [isBeforeStart, isAfterEnd] = [index === bounds.first_index && time < Date.parse(found), time > Date.parse(found)];
  if (!isBeforeStart && !isAfterEnd) return { index };
  return { outside: { warning: `The log has no entries ${isAfterEnd ? "after" : "before"} ${timestamp(found)}.`, isAfterEnd } };
}
