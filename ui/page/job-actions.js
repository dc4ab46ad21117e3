// The buttons that retry and cancel jobs, and pause queues.
//
// Each request says what the user saw: the log, the jobs and their state. The member checks that as it makes the
// change, so the page cannot act on a job that has moved on since the last refresh.

import { actionButton, canAct, offerCommand } from "./actions.js";
import { cluster, read, write } from "./cluster.js";
import { confirmAction } from "./dialog.js";
import { element } from "./dom.js";
import { count, plural, printable } from "./format.js";
import { perform } from "./outcomes.js";
import { refreshViews } from "./polling.js";

/** The format level from which a member can check every state. */
const JOB_STATUS_LEVEL = 13;
/** A job that was started by hand is watched for so many rounds. */
const FOLLOW_ROUNDS = 60;
const FOLLOW_MS = 500;
/** The most jobs that a member lists, or changes, in one request. */
const JOBS_PER_REQUEST = 1_000;
const VERBS = {
  retry: { label: "Retry", done: "Retried", effect: "will run again, with all their attempts" },
  cancel: { label: "Cancel", done: "Cancelled", effect: "will never run. This cannot be undone" },
};

/**
 * @typedef {keyof typeof VERBS} Verb
 * @typedef {{ logId?: string | null, queue: string }} Target
 * @typedef {import("./outcomes.js").Report} Report
 */

/** @param {string} queue */
export const queuePath = (queue) => `v1/queues/${encodeURIComponent(queue)}`;

/**
 * @param {Target} target
 * @param {string | number} part
 */
const subjectOf = ({ queue }, part) => JSON.stringify([queue, part]);

/**
 * @param {string} title
 * @param {Target} target
 * @param {string[]} options The subcommand of `synod queue`, and its options.
 * @param {number[]} indexes
 */
const offerQueueCommand = (title, { logId, queue }, options, indexes = []) =>
  offerCommand(title, ["queue", ...options, `--log-id=${logId}`, "--", queue, ...indexes]);

/**
 * Returns the number of jobs that were changed.
 * @param {Verb} verb
 * @param {Target} target
 * @param {object} selection
 * @returns {Promise<number>}
 */
const changeJobs = async (verb, { logId, queue }, selection) => (await write(logId, `${queuePath(queue)}/${verb}`, selection)).count;

/**
 * The buttons of one job.
 * @param {Target} target
 * @param {number} index
 * @param {string} state
 */
export function jobButtons(target, index, state) {
  /**
   * @param {Verb} verb
   * @param {string} text
   * @param {string} title
   */
  function button(verb, text, title) {
    const act = canAct()
      ? () => changeJob(verb, title, target, index, state)
      : () => offerQueueCommand(title, target, [verb, `--if-state=${state}`], [index]);
    const [subject, kind] = [subjectOf(target, index), verb === "cancel" ? "danger" : ""];
    return actionButton({ key: subject + verb, subject, title, meaning: state, text: canAct() ? text : `${text}…`, kind, act });
  }
  return element("div.buttons", {},
    state === "dead" ? button("retry", "Retry", `Retry job ${index}`)
      : ["scheduled", "retrying"].includes(state) && button("retry", "Run now", `Run job ${index} now`),
    button("cancel", "Cancel", `Cancel job ${index}`));
}

/**
 * @param {Verb} verb
 * @param {string} title
 * @param {Target} target
 * @param {number} index
 * @param {string} state
 */
function changeJob(verb, title, target, index, state) {
  const subject = subjectOf(target, index);
  /** @param {object} selection */
  async function send(selection) {
    if (await changeJobs(verb, target, selection) === 0) {
      return { text: `Job ${index} is no longer ${state}, so nothing was changed.`, tone: "warning" };
    }
    if (verb === "cancel") return { text: `Cancelled job ${index}.`, tone: "good" };
    return { text: `Job ${index} can run now.`, tone: "good", follow: (update) => followJob(target, index, update) };
  }
  /**
   * @param {{ reason?: string, resource?: string }} error
   * @returns {never}
   */
  function offerUnchecked(error) {
    const cannotCheck = error.resource === "FORMAT_LEVEL" || error.reason === "INVALID";
    if (!cannotCheck || cluster.reference?.status.settings?.format_level >= JOB_STATUS_LEVEL) throw error;
    confirmAction({
      title,
      text: `Until its upgrade is finished, this log cannot check that the job is still ${state}. The job may have changed since you saw it.`,
      label: `${title}, whatever its state`,
      isFinal: verb === "cancel",
      act: () => perform(subjectOf(target, `${index} unchecked`), title, () => send({ indexes: [index] })),
    });
    throw error;
  }
  perform(subject, title, () => send({ "in_state.indexes": [index], "in_state.state": state }).catch(offerUnchecked));
}

/**
 * Reports what becomes of a job that was started by hand. One that fails at once would otherwise look as if nothing had happened.
 * @param {Target} target
 * @param {number} index
 * @param {(report: Report) => boolean} update
 */
async function followJob({ logId, queue }, index, update) {
  const { signal } = new AbortController();
  for (let round = 1; round <= FOLLOW_ROUNDS; round++) {
    const found = await read(`${queuePath(queue)}/job`, { index }, signal).catch(() => null);
    if (!found || cluster.logId !== logId) return void update({ text: `Job ${index} can run now. Its progress is unknown.`, tone: "warning" });
    const report = describeProgress(index, found);
    if (!update({ ...report, isRunning: report.isRunning && round < FOLLOW_ROUNDS })) return;
    if (!report.isRunning) return void refreshViews();
    await new Promise((resolve) => setTimeout(resolve, FOLLOW_MS));
  }
}

/**
 * @param {number} index
 * @param {{ job?: { state: string, attempts: number }, outcome?: string }} found
 * @returns {Report}
 */
function describeProgress(index, { job, outcome }) {
  switch (job?.state ?? outcome) {
    case "available": return { text: `Job ${index} can run now, and waits for a worker.`, tone: "good", isRunning: true };
    case "blocked": return { text: `Job ${index} waits for other jobs of its group.`, tone: "good", isRunning: true };
    case "leased": return { text: `Job ${index} is running.`, tone: "good", isRunning: true };
    case "done": return { text: `Job ${index} ran, and is done.`, tone: "good" };
    case "retrying": return { text: `Job ${index} ran, and waits for another attempt.`, tone: "warning" };
    case "dead": return { text: `Job ${index} ran and failed again. It is a dead letter.`, tone: "warning" };
    case "cancelled": return { text: `Job ${index} was cancelled meanwhile.`, tone: "warning" };
    default: return { text: `Job ${index} has left the queue.`, tone: "" };
  }
}

/**
 * The buttons for the dead letters on a page, and for all of a queue.
 * @param {Target} target
 * @param {number[]} indexes
 * @param {number} total
 */
export function deadLetterButtons(target, indexes, total) {
  const page = { name: `the ${indexes.length} on this page`, size: indexes.length, indexes, options: ["--if-state=dead"] };
  const all = { name: "all dead letters", size: total, options: ["--all-dead", `--if-at-most=${total}`] };
  const verbs = /** @type {Verb[]} */ (Object.keys(VERBS));
  return element("div.buttons.bulk", {}, [page, all].map((jobs) => verbs.map((verb) => bulkButton(verb, target, jobs))));
}

/**
 * Without `indexes`, the button is for all dead letters. They are listed before the user confirms, so that the action cannot reach a
 * job which dies while the dialog is open, or one of another queue with the same name.
 * @param {Verb} verb
 * @param {Target} target
 * @param {{ name: string, size: number, indexes?: number[], options: string[] }} jobs
 */
function bulkButton(verb, target, { name, size, indexes, options }) {
  const { label, effect } = VERBS[verb];
  const [subject, title] = [subjectOf(target, "dead"), `${label} ${name}`];
  /** @param {number} number */
  function describe(number) {
    const letters = plural(number, "dead letter");
    return {
      title,
      text: `${letters} of the queue "${printable(target.queue)}" ${effect}.${indexes ? ` Jobs: ${indexes.join(", ")}.` : ""}`,
      label: verb === "cancel" ? `Discard ${letters}` : `Retry ${letters}`,
      isFinal: verb === "cancel",
    };
  }
  /** @param {number[]} jobs */
  function questionAbout(jobs) {
    const action = `${label} ${plural(jobs.length, "dead letter")}`;
    const change = () => perform(subject, action, (report) => changeDeadLetters(verb, target, jobs, report));
    return { ...describe(jobs.length), act: jobs.length ? change : undefined };
  }
  function ask() {
    if (indexes) return confirmAction(questionAbout(indexes));
    confirmAction(describe(size), async (signal, report) => questionAbout(await listDeadLetters(target, signal, report)));
  }
  const act = canAct() ? ask : () => offerQueueCommand(title, target, [verb, ...options], indexes);
  return actionButton({ subject, title, meaning: verb, text: `${title}…`, kind: verb === "cancel" ? "danger" : "", act });
}

/**
 * @param {Target} target
 * @param {AbortSignal} signal
 * @param {(text: string) => void} report
 */
async function listDeadLetters({ queue }, signal, report) {
  /** @type {number[]} */
  const indexes = [];
  for (let after = 0; ;) {
    const { jobs, next } = await read(`${queuePath(queue)}/jobs`, { state: "dead", after, limit: JOBS_PER_REQUEST }, signal);
    for (const job of jobs) indexes.push(job.entry.index);
    if (!next) return indexes;
    after = next;
    report(`Listing the dead letters: ${count(indexes.length)} so far…`);
  }
}

/**
 * Changes those of the jobs that are still dead letters.
 * @param {Verb} verb
 * @param {Target} target
 * @param {number[]} indexes
 * @param {(text: string) => void} report
 * @returns {Promise<Report>}
 */
async function changeDeadLetters(verb, { logId, queue }, indexes, report) {
  const [{ done }, letters] = [VERBS[verb], plural(indexes.length, "dead letter")];
  let changed = 0;
  const progress = () => `${done} ${count(changed)} of ${letters}`;
  for (let start = 0; start < indexes.length; start += JOBS_PER_REQUEST) {
    const body = { in_state: { indexes: indexes.slice(start, start + JOBS_PER_REQUEST), state: "dead" } };
    try {
      changed += (await write(logId, `${queuePath(queue)}/${verb}`, {}, body)).count;
    } catch (error) {
      if (start === 0) throw error;
      return { text: `${progress()}, and then a request failed: ${/** @type {Error} */ (error).message}`, tone: "bad" };
    }
    report(`${progress()}…`);
  }
  if (changed === indexes.length) return { text: `${done} ${letters}.`, tone: "good" };
  return { text: `${progress()}. The others were no longer dead.`, tone: "warning" };
}

/**
 * @param {Target} target
 * @param {boolean} isPaused
 */
export function pauseButton(target, isPaused) {
  const [label, done] = isPaused ? ["Resume", "Resumed"] : ["Pause", "Paused"];
  const [subject, title] = [subjectOf(target, "pause"), `${label} the queue ${printable(target.queue)}`];
  async function send() {
    await write(target.logId, `${queuePath(target.queue)}/update`, { paused: !isPaused });
    return { text: `${done} the queue ${target.queue}.`, tone: "good" };
  }
  const act = canAct() ? () => perform(subject, title, send) : () => offerQueueCommand(title, target, [label.toLowerCase()]);
  return actionButton({ key: subject, subject, title, text: canAct() ? label : `${label}…`, kind: "toggle", act });
}
