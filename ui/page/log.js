// Reads of the log. The work of each is bounded, however long the log is and however fast it grows.

import { read } from "./cluster.js";

export const PAGE_ENTRIES = 100;
/** A page ends early after about this many characters of payload. */
const PAGE_CHARACTERS = 4 << 20;
/** A member searches a limited number of candidates for one request, so a filtered page may need several. */
const PAGE_REQUESTS = 16;

const payloadLength = (entry) => (entry.text ?? entry.base64).length;

/**
 * Reads up to `limit` matches of `filter` from the index `from`, which must be in the log, towards the index `until`.
 * Returns them in that order, and `next`: the first index that was not searched.
 */
export async function scan({ filter, from, until, reverse, limit = PAGE_ENTRIES }, signal) {
  const isInRange = (index) => (reverse ? index >= until : index <= until);
  const entries = [];
  let [next, characters] = [from, 0];
  for (let request = 0; request < PAGE_REQUESTS; request++) {
    if (!isInRange(next) || entries.length >= limit || characters >= PAGE_CHARACTERS) break;
    const most = Math.min(limit - entries.length, Math.abs(until - next) + 1);
    const page = await read("v1/entries", { ...filter, mode: "events", from: next, reverse, limit: most, max_bytes: 1 << 20, retained_only: true }, signal);
    entries.push(...page.entries.filter((entry) => isInRange(entry.index)));
    characters += page.entries.reduce((sum, entry) => sum + payloadLength(entry), 0);
    next = page.next;
  }
  return { entries, next };
}

/** Returns the first entries of a list that fit on a page. */
export function firstPage(entries) {
  let characters = 0;
  const fits = (entry) => (characters += payloadLength(entry)) - payloadLength(entry) < PAGE_CHARACTERS;
  return entries.slice(0, PAGE_ENTRIES).filter(fits);
}

const firstFrom = (from, signal) => read("v1/entries", { from, limit: 1, retained_only: true }, signal);

/** Returns the range of the log. Retention rules may keep entries from before what the default retention has removed. */
export async function readBounds(signal) {
  const bounds = await read("v1/tail", {}, signal);
  if (bounds.first_index === 1) return bounds;
  const { entries, next } = await firstFrom(1, signal);
  return { ...bounds, first_index: Math.min(entries[0]?.index ?? next, bounds.first_index) };
}

/** Returns the entry at an index; undefined if it was removed or is beyond the end. */
export async function readEntry(index, signal) {
  return (await firstFrom(index, signal)).entries.find((entry) => entry.index === index);
}

/** Returns the first index with `time` (milliseconds) or a later one, else the last index. Times never decrease along the log. */
export async function indexAt(time, { first_index: first, last_index: last }, signal) {
  let [low, high] = [first, last];
  while (low < high) {
    const middle = Math.floor((low + high) / 2);
    const [entry] = (await scan({ from: middle, until: high, reverse: false, limit: 1 }, signal)).entries;
    if (!entry || Date.parse(entry.time) >= time) high = middle;
    else low = middle + 1;
  }
  return high;
}
