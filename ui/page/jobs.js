// The list of a queue's unfinished jobs, and the parts of a job that the search shows too.

import { Dialog } from "./dialog.js";
import { badge, chip, element, entryUrl, time, url, useState } from "./dom.js";
import { count, printable } from "./format.js";
import { jobButtons } from "./job-actions.js";
import { list } from "./list.js";
import { preview } from "./payload.js";

const TONES = { available: "", scheduled: "accent", leased: "good", retrying: "warning", blocked: "", dead: "bad" };
const OUTCOME_TONES = { done: "good", cancelled: "warning" };
const SHOWN_STREAMS = 3;
const COLUMNS = ["Index.index.number", "State.state", "Job.job-entry", "Attempts.attempts.number", "Last error", "Actions.actions"];

export const JOB_STATES = Object.keys(TONES);

export function JobList({ jobs, target, empty }) {
  // Only the index is kept, so that the dialog closes when its job is erased.
  const [openIndex, setOpenIndex] = useState(null);
  const open = jobs.find((job) => job.entry.index === openIndex);
  if (openIndex && !open) setOpenIndex(null);
  return [
    list({ name: "jobs", columns: COLUMNS, items: jobs, identify: (job) => job.entry.index, row: (job) => row(job, target, setOpenIndex), empty }),
    open && element(Dialog, { title: `Last error of job ${openIndex}`, onClose: () => setOpenIndex(null) }, element("pre", {}, errorText(open.error))),
  ];
}

/** The state of an unfinished job, or the outcome of a finished one. */
export const stateBadge = (state) => badge(state, TONES[state] ?? OUTCOME_TONES[state]);

/** An entry's type, and links to what happened in its streams. */
export function labels({ type, tags = [] }) {
  return element("div.labels", {},
    type && chip(type, "accent"),
    tags.slice(0, SHOWN_STREAMS).map((stream) => chip(stream, "", url("/search", { stream }))),
    tags.length > SHOWN_STREAMS && `+${tags.length - SHOWN_STREAMS}`);
}

/** An error with its line breaks. */
export const errorText = (error) => printable(error.replaceAll("\r\n", "\n").trimEnd(), "\n\t");

/** When a job's state ends, if it has an end. */
export const stateTime = ({ state, next_time: next }) => next && [state === "dead" ? "expires " : "until ", time(next)];

function row(job, target, showError) {
  const { entry, state, attempts, error, worker } = job;
  const { index } = entry;
  return element("tr", { "data-job": index },
    element("td.index.number", {}, element("a", { href: entryUrl(index) }, count(index))),
    element("td.state", {}, stateBadge(state), " ", worker && element("span.note", { title: printable(worker) }, printable(worker)),
      element("div.note", {}, stateTime(job))),
    element("td", {}, labels(entry), element("div.payload.mono", {}, preview(entry))),
    element("td.attempts.number", {}, count(attempts)),
    element("td.error", {}, error
      && element("button", { onClick: () => showError(index), title: "Show the whole error" }, element("span", {}, errorText(job.error_summary ?? error)))),
    element("td.actions", {}, jobButtons(target, index, state)));
}
