// Keeps the data of a view current.
//
// A view never stores data itself. It shows the result of its last read, so whatever the log has removed leaves the page with the
// next read. If a read fails or hangs, the last result stays, and is marked as old.

import { cluster } from "./cluster.js";
import { element, emptyState, notice, time, useEffect, useState } from "./dom.js";

/** Data counts as old when a read is overdue by this long. */
const OVERDUE_MS = 4_000;
/** With these statuses, the member says that the data is gone or forbidden, and not that it cannot tell. */
const FINAL_STATUSES = [400, 403, 404, 409, 410];

/**
 * @typedef {Error & { status?: number, reason?: string }} ReadError
 * @typedef {object} Polled
 * @property {any} [data] The result of the last successful read.
 * @property {ReadError} [error] Why the last read has failed.
 * @property {number} [readAt] When `data` was read, in milliseconds since 1970.
 * @property {string | null} [logId] The log that `data` belongs to. After a restore, the same index is another entry.
 * @property {boolean} [isOld]
 */

/** Makes every view read its data now, as after an action. */
export const refreshViews = () => dispatchEvent(new Event("refresh"));

/**
 * Resolves after a time, or earlier if a refresh is requested or `signal` is aborted.
 * @param {number} ms
 * @param {Promise<unknown>} refreshed
 * @param {AbortSignal} signal
 */
function pause(ms, refreshed, signal) {
  const ended = AbortSignal.any([signal, AbortSignal.timeout(ms)]);
  return Promise.race([refreshed, new Promise((resolve) => ended.addEventListener("abort", resolve))]);
}

/**
 * Calls `load` until `signal` is aborted, never concurrently, and passes each result to `show`.
 * @param {(signal: AbortSignal, previous: any) => Promise<unknown>} load
 * @param {number} intervalMs
 * @param {AbortSignal} signal
 * @param {(result: Polled) => void} show
 */
async function poll(load, intervalMs, signal, show) {
  /** @type {Polled} */
  let result = {};
  while (!signal.aborted) {
    // It listens during the read too, which may have begun before the action that asks for the refresh.
    const round = new AbortController();
    const refreshed = new Promise((resolve) => addEventListener("refresh", resolve, { signal: round.signal }));
    if (!document.hidden && !cluster.error) {
      const { logId } = cluster;
      try {
        result = { data: await load(signal, result.data), readAt: Date.now(), logId };
      } catch (thrown) {
        const error = /** @type {ReadError} */ (thrown);
        result = FINAL_STATUSES.includes(error.status ?? 0) ? { error } : { ...result, error };
      }
      if (!signal.aborted) show(result);
    }
    // Each further denial would be a line in the member's audit log.
    const isDenied = result.error?.reason === "PERMISSION_DENIED";
    if (!isDenied) await pause(intervalMs, refreshed, signal);
    round.abort();
    if (isDenied) return;
  }
}

/**
 * Returns the newest result of `load`, which gets its previous result. `inputs` are all that `load` depends on; when they change,
 * the former data is dropped at once.
 * @param {unknown[]} inputs
 * @param {number} intervalMs
 * @param {(signal: AbortSignal, previous: any) => Promise<unknown>} load
 * @returns {Polled}
 */
export function usePoll(inputs, intervalMs, load) {
  const key = JSON.stringify([cluster.logId, inputs]);
  const [newest, setNewest] = useState(/** @type {Polled & { key?: string }} */ ({}));
  useEffect(() => {
    const controller = new AbortController();
    poll(load, intervalMs, controller.signal, (result) => setNewest({ ...result, key }));
    return () => controller.abort();
  }, [key]);
  if (newest.key !== key) return {};
  return { ...newest, isOld: Boolean(newest.error) || Date.now() - (newest.readAt ?? 0) > intervalMs + OVERDUE_MS };
}

/**
 * Shows polled data with `draw`, marked if it is old, or else why there is none.
 * @param {Polled} polled
 * @param {(data: any) => unknown} draw
 */
export function loaded({ data, error, readAt, isOld }, draw) {
  if (data === undefined) return error ? notice(error.message) : emptyState("Loading…");
  return [
    isOld && element("p.notice.warning.old", {}, "This was read at ", time(readAt), ", and may be old. ", error?.message),
    element(isOld ? "div.stale" : "div", {}, draw(data)),
  ];
}
