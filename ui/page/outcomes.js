// The progress and the outcome of each action. They float above the page, so that they move no row.

import { cluster, isCurrent } from "./cluster.js";
import { element, redraw } from "./dom.js";
import { printable } from "./format.js";
import { refreshViews } from "./polling.js";

/** After an action, or a change of a button's meaning, a press within this time is taken for one that was meant for the state before. */
export const SETTLE_MS = 600;
const SHOWN_MS = 8_000;
const MAX_SHOWN = 4;

/**
 * @typedef {{ text: string, tone: string, isRunning?: boolean }} Report
 * @typedef {Report & { expiresAt: number }} Outcome
 */

/**
 * The newest outcome for each subject, such as a job.
 * @type {Map<string, Outcome>}
 */
const outcomes = new Map();
/** @type {Set<string>} */
const busySubjects = new Set();

/** @param {string} subject */
export const isBusy = (subject) => busySubjects.has(subject);

/**
 * Shows a report in place of the subject's previous one.
 * @param {string} subject
 * @param {Report} report
 * @returns {(next: Report) => boolean} Replaces the report, unless it was dismissed or another action on the subject has begun.
 */
export function announce(subject, report) {
  const outcome = { ...report, expiresAt: Date.now() + SHOWN_MS };
  outcomes.delete(subject);
  outcomes.set(subject, outcome);
  redraw();
  return (next) => {
    Object.assign(outcome, { isRunning: false, expiresAt: Date.now() + SHOWN_MS }, next);
    redraw();
    return outcomes.get(subject) === outcome;
  };
}

/**
 * Says whether a failed request may still take effect, as one does that has reached a member without a quorum.
 * @param {Error & { isUnknown?: boolean }} error
 */
export const describeFailure = (error) =>
  `${error.isUnknown ? "The outcome is unknown, and it may still take effect" : "Nothing was changed"}: ${error.message}`;

/**
 * Runs an action, unless one on the same subject is running or has just ended.
 * @param {string} subject
 * @param {string} title Such as "Cancel job 5".
 * @param {(progress: (text: string) => void) => Promise<Report & { follow?: (update: (next: Report) => boolean) => unknown }>} action
 *   It may report its progress, and its result may go on reporting.
 */
export async function perform(subject, title, action) {
  if (isBusy(subject)) return;
  busySubjects.add(subject);
  const showProgress = announce(subject, { text: `${title}…`, tone: "", isRunning: true });
  try {
    const { follow, ...report } = await action((text) => showProgress({ text, tone: "", isRunning: true }));
    const update = announce(subject, report);
    follow?.(update);
  } catch (error) {
    announce(subject, { text: `${title}. ${describeFailure(/** @type {Error} */ (error))}`, tone: "bad" });
  }
  refreshViews();
  setTimeout(() => {
    busySubjects.delete(subject);
    redraw();
  }, SETTLE_MS);
}

/** Drops the outcomes that the user has had time to read. An error stays for as long as the cluster is in trouble. */
export function expireOutcomes() {
  for (const [subject, outcome] of outcomes) {
    const isNeeded = outcome.isRunning || document.hidden || (outcome.tone === "bad" && (cluster.error || !isCurrent()));
    if (isNeeded) outcome.expiresAt = Date.now() + SHOWN_MS;
    else if (outcome.expiresAt < Date.now()) outcomes.delete(subject);
  }
}

export function Outcomes() {
  /** @param {[string, Outcome]} entry */
  function item([subject, { text, tone, isRunning }]) {
    function onClick() {
      outcomes.delete(subject);
      redraw();
    }
    return element(`div.outcome.${tone}`, { key: subject },
      element(isRunning ? "span.dot.pulse" : "span.dot", {}, printable(text)), element("button", { onClick, "aria-label": "Dismiss" }, "×"));
  }
  return element("div.outcomes", { role: "status" }, [...outcomes].slice(-MAX_SHOWN).map(item));
}
