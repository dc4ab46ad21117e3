// A page of a queue's unfinished jobs.

import { queueButton } from "./actions.js";
import { badge, element, emptyState, notice, panel, table, url } from "./dom.js";
import { count, printable, timestamp } from "./format.js";
import { preview } from "./payload.js";

const TONES = { available: "", scheduled: "accent", leased: "good", retrying: "warning", blocked: "", dead: "bad" };
const OUTCOME_TONES = { done: "good", cancelled: "warning" };
const RETRYABLE = ["scheduled", "retrying", "dead"];
const SHOWN_STREAMS = 3;
const COLUMNS = ["Index.index.number", "State.state", "Type and streams.labels", "Until.time", "Attempts.attempts.number", "Last error", "Payload", "Actions.actions"];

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
  element("div.buttons", {}, RETRYABLE.includes(state) && queueButton("retry", target, onChange), queueButton("cancel", target, onChange));

/** An entry's type, and links to what happened in its streams. */
export function labels({ type, tags = [] }) {
  return [
    type && element("span.chip.accent", {}, printable(type)),
    tags.slice(0, SHOWN_STREAMS).map((stream) => element("a.chip", { href: url("/search", { stream }) }, printable(stream))),
    tags.length > SHOWN_STREAMS && `+${tags.length - SHOWN_STREAMS}`,
  ];
}

function row({ entry, state, attempts, error = "", worker, next_time: until }, target, onChange) {
  const { index } = entry;
  return element("tr", { "data-job": index },
    element("td.index.number", {}, element("a", { href: url("/entries", { at: index, entry: index }) }, count(index))),
    element("td.state", {}, stateBadge(state), worker && element("span.note", {}, printable(worker))),
    element("td.labels", {}, labels(entry)),
    element("td.time", {}, timestamp(until).slice(0, 19)),
    element("td.attempts.number", {}, count(attempts)),
    element("td.error", {}, printable(error)),
    element("td.payload.mono", {}, preview(entry)),
    element("td", {}, jobButtons(state, { ...target, index }, onChange)));
}
