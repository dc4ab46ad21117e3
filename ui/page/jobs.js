// A page of a queue's unfinished jobs.

import { queueButton } from "./actions.js";
import { badge, element, emptyState, notice, panel, table, url } from "./dom.js";
import { count, printable, timestamp } from "./format.js";
import { preview } from "./payload.js";

const TONES = { available: "", scheduled: "accent", leased: "good", retrying: "warning", blocked: "", dead: "bad" };
const RETRYABLE = ["scheduled", "retrying", "dead"];
const COLUMNS = ["Index.index.number", "State.state", "Until.time", "Attempts.attempts.number", "Last error", "Payload", "Actions.actions"];

/** `page` is the member's response, or an error. */
export function jobsPanel(page, { logId, name, state, after }, onChange) {
  const tab = (target) => element("a", { href: url("/queues", { name, state: target }), "aria-current": target === state && "true" }, target ?? "all");
  const tabs = element("span.segments.states", {}, [null, ...Object.keys(TONES)].map(tab));
  if (page instanceof Error) return panel("Jobs", tabs, notice(page.message));
  const link = (label, after) => element("a.button", { href: url("/queues", { name, state, after }) }, label);
  const isPartial = Boolean(after || page.next);
  return panel("Jobs", tabs,
    page.jobs.length ? table("jobs", COLUMNS, page.jobs.map((job) => row(job, { logId, queue: name }, onChange)))
      : emptyState(`There are no ${state ?? "unfinished"} jobs${isPartial ? " on this page" : ""}`),
    isPartial && element("footer.buttons", {}, after && link("First page"), page.next && link("Next page", page.next)));
}

function row({ entry, state, attempts, error = "", worker, next_time: until }, target, onChange) {
  const { index } = entry;
  const button = (action) => queueButton(action, { ...target, index }, onChange);
  return element("tr", { "data-job": index },
    element("td.index.number", {}, element("a", { href: url("/entries", { at: index, entry: index }) }, count(index))),
    element("td.state", {}, badge(state, TONES[state]), worker && element("span.note", {}, printable(worker))),
    element("td.time", {}, timestamp(until).slice(0, 19)),
    element("td.attempts.number", {}, count(attempts)),
    element("td.error", {}, printable(error)),
    element("td.payload.mono", {}, preview(entry)),
    element("td", {}, element("div.buttons", {}, RETRYABLE.includes(state) && button("retry"), button("cancel"))));
}
