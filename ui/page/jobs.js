// A page of a queue's unfinished jobs.

import { queueButton, showDialog } from "./actions.js";
import { badge, element, emptyState, notice, panel, table, url } from "./dom.js";
import { count, printable, timestamp } from "./format.js";
import { preview } from "./payload.js";

const TONES = { available: "", scheduled: "accent", leased: "good", retrying: "warning", blocked: "", dead: "bad" };
const OUTCOME_TONES = { done: "good", cancelled: "warning" };
/** The action that makes a job available, by its state. */
const START_ACTIONS = { scheduled: "runNow", retrying: "runNow", dead: "retry" };
const SHOWN_STREAMS = 3;
const COLUMNS = ["Index.index.number", "State.state", "Type and streams.labels", "Attempts.attempts.number", "Last error", "Payload.payload", "Actions.actions"];

/** `page` is the member's response, or an error. */
export function jobsPanel(page, { logId, name, state, after }, onChange) {
  const tab = (target) => element("a", { href: url("/queues", { name, state: target }), "aria-current": target === state && "true" }, target ?? "all");
  const tabs = element("span.segments.states", {}, [null, ...Object.keys(TONES)].map(tab));
  if (page instanceof Error) return panel("Jobs", tabs, notice(page.message));
  const link = (label, after) => element("a.button", { href: url("/queues", { name, state, after }) }, label);
  const isPartial = Boolean(after || page.next);
  return panel("Jobs", tabs,
    state === "dead" && page.jobs.length > 0 && bulkButtons(page.jobs, { logId, queue: name }, onChange),
    page.jobs.length ? table("jobs", COLUMNS, page.jobs.map((job) => row(job, { logId, queue: name }, onChange)))
      : emptyState(`There are no ${state ?? "unfinished"} jobs${isPartial ? " on this page" : ""}`),
    isPartial && element("footer.buttons", {}, after && link("First page"), page.next > 0 && link("Next page", page.next)));
}

function bulkButtons(jobs, target, onChange) {
  const index = jobs.map((job) => job.entry.index);
  return element("div.buttons.bulk", {},
    ["retry", "cancel"].map((action) => queueButton(action, { ...target, index }, onChange)),
    ["retryAllDead", "cancelAllDead"].map((action) => queueButton(action, target, onChange)));
}

/** The state of an unfinished job, or the outcome of a finished one. */
export const stateBadge = (state) => badge(state, TONES[state] ?? OUTCOME_TONES[state]);

export const jobButtons = (state, target, onChange) =>
  element("div.buttons", {}, START_ACTIONS[state] && queueButton(START_ACTIONS[state], target, onChange), queueButton("cancel", target, onChange));

/** An entry's type, and links to what happened in its streams. */
export function labels({ type, tags = [] }) {
  return [
    type && element("span.chip.accent", {}, printable(type)),
    tags.slice(0, SHOWN_STREAMS).map((stream) => element("a.chip", { href: url("/search", { stream }), title: printable(stream) }, printable(stream))),
    tags.length > SHOWN_STREAMS && `+${tags.length - SHOWN_STREAMS}`,
  ];
}

/** An error with its line breaks. */
export const errorText = (error) => printable(error.replaceAll("\r\n", "\n").trimEnd(), "\n\t");

/** Shows the line that names the exception, and the whole error on a click. Only Python has that line last. */
function errorButton(error, index) {
  const text = errorText(error);
  const lines = text.trimStart().split("\n");
  const summary = lines[0].startsWith("Traceback") ? lines.at(-1) : lines[0];
  const onclick = () => showDialog(`Last error of job ${index}`, element("pre", {}, text));
  return element("button", { onclick, title: "Show the whole error" }, element("span", {}, summary));
}

function row({ entry, state, attempts, error = "", worker, next_time: until }, target, onChange) {
  const { index } = entry;
  return element("tr", { "data-job": index },
    element("td.index.number", {}, element("a", { href: url("/entries", { at: index, entry: index }) }, count(index))),
    element("td.state", {}, stateBadge(state), " ", worker && element("span.note", { title: printable(worker) }, printable(worker)),
      until && element("div.note", {}, `until ${timestamp(until).slice(0, 19)}`)),
    element("td.labels", {}, labels({ type: entry.type }), element("div", {}, labels({ tags: entry.tags }))),
    element("td.attempts.number", {}, count(attempts)),
    element("td.error", {}, error && errorButton(error, index)),
    element("td.payload.mono", {}, preview(entry)),
    element("td", {}, jobButtons(state, { ...target, index }, onChange)));
}
