// What happened to a stream or an entry: the entries, each with its jobs in all queues.
//
// The URL has `q`, an index or else a stream, or `stream`, whose name may be a number; and `to`, the newest index of the page.

import { read } from "./cluster.js";
import { element, emptyState, entryUrl, notice, panel, time, url } from "./dom.js";
import { count, plural, printable } from "./format.js";
import { jobButtons, queuePath } from "./job-actions.js";
import { errorText, labels, stateBadge, stateTime } from "./jobs.js";
import { list, pager } from "./list.js";
import { readBounds, readEntry, scan } from "./log.js";
import { preview } from "./payload.js";
import { loaded, usePoll } from "./polling.js";

/** Each finished job costs a request. */
const PAGE_ENTRIES = 25;
const POLL_MS = 5_000;
const COLUMNS = ["Index.index.number", "Time.time", "Entry", "Jobs.jobs-of-entry"];

export function Search({ parameters }) {
  const text = parameters.get("q") ?? "";
  const index = /^[1-9][\d,]*$/.test(text) ? Number(text.replaceAll(",", "")) : null;
  const target = { index, stream: index ? null : parameters.get("stream") ?? text, to: Number(parameters.get("to")) || null };
  const polled = usePoll([target], POLL_MS, (signal) => find(target, signal));
  // A queue that matches none of the entries may have them as jobs of a former query. That is rare, and costs a request for each
  // queue, so the view does not wait for it.
  const { entries = [], otherQueues = [] } = polled.data ?? {};
  const former = usePoll([target, entries.map((entry) => entry.index), otherQueues.map((queue) => queue.name)], POLL_MS,
    (signal) => findInQueues(otherQueues, entries, target.stream, signal));
  return panel(index ? `Entry ${count(index)}` : ["Stream ", element("bdi", {}, printable(target.stream))],
    [
      otherQueues.length > 0 && !former.data && `Searching ${plural(otherQueues.length, "more queue")}…`,
      pager(polled.data?.older, { parameter: "to", labels: ["Newest", "Newer", "Older"] }),
    ],
    loaded(polled, (found) => results(withJobs(found, former.data), target, polled.logId)));
}

/** Returns the newest entries, oldest first, and `older`: where the search for more would continue, unless there are none. */
async function findEntries({ index, stream, to }, signal) {
  const { first_index: first, last_index: last } = await readBounds(signal);
  if (index) return { entries: index > last ? [] : [await readEntry(index, signal)].filter(Boolean) };
  if (!stream) return { entries: [] };
  // One more entry shows whether there is an older page.
  const { entries, next } = await scan({ filter: { stream }, from: Math.min(to ?? last, last), until: first, reverse: true, limit: PAGE_ENTRIES + 1 }, signal);
  return { entries: entries.slice(0, PAGE_ENTRIES).reverse(), older: entries[PAGE_ENTRIES]?.index ?? (next >= first ? next : undefined) };
}

/** Returns the entries, their jobs in the queues that match any of them, and the `otherQueues` that have unfinished jobs. */
async function find(target, signal) {
  const page = { ...(await findEntries(target, signal)), jobs: [], problems: [] };
  if (!page.entries.length) return page;
  const listed = await read("v1/queues", {}, signal).catch((error) => error);
  // A grant may cover the entries and not the queues. That must not look like entries without jobs.
  if (listed instanceof Error) return { ...page, problems: [`The jobs of these entries are unknown: ${listed.message}`] };
  const isMatch = (queue) => page.entries.some((entry) => matches(queue, entry));
  const otherQueues = listed.queues.filter((queue) => !isMatch(queue) && queue.backlog + queue.scheduled + queue.dead_letters > 0);
  return { ...page, otherQueues, ...(await findInQueues(listed.queues.filter(isMatch), page.entries, target.stream, signal)) };
}

async function findInQueues(queues, entries, stream, signal) {
  const [jobs, problems] = [[], []];
  for (const queue of queues) {
    signal.throwIfAborted();
    try {
      jobs.push(...(await findJobs(queue, entries, stream, signal)));
    } catch (error) {
      problems.push(`The jobs of the queue "${queue.name}" are unknown: ${error.message}`);
    }
  }
  return { jobs, problems };
}

const withJobs = (found, { jobs = [], problems = [] } = {}) =>
  ({ ...found, jobs: [...found.jobs, ...jobs], problems: [...found.problems, ...problems] });

function matches({ config: { query } }, { type, tags = [] }) {
  const hasCategory = (category) => tags.some((tag) => tag.startsWith(`${category}:`));
  const matchesItem = (item) =>
    (!item.types.length || item.types.includes(type)) && item.tags.every((tag) => tags.includes(tag)) && item.categories.every(hasCategory);
  return !query?.items.length || query.items.some(matchesItem);
}

/** Returns {queue, index, job, outcome} for each of the entries that is or was a job of the queue. */
async function findJobs(queue, entries, stream, signal) {
  const path = queuePath(queue.name);
  // The list also has the jobs of a query that the queue had before.
  const unfinished = stream ? (await read(`${path}/jobs`, { stream, after: entries[0].index - 1, limit: PAGE_ENTRIES }, signal)).jobs : [];
  async function lookUp(entry) {
    const job = unfinished.find((job) => job.entry.index === entry.index);
    const isMatch = matches(queue, entry);
    if (job || (stream && !isMatch)) return { job };
    const found = await read(`${path}/job`, { index: entry.index }, signal);
    return found.outcome === "unknown" && !isMatch ? {} : found;
  }
  const found = await Promise.all(entries.map(async (entry) => ({ queue: queue.name, index: entry.index, ...(await lookUp(entry)) })));
  return found.filter(({ job, outcome }) => job || outcome);
}

function results({ entries, jobs, problems, older }, { index, to }, logId) {
  const noEntry = emptyState("There is no such entry", "It was removed, or the log ends before it.");
  const noneHere = emptyState("No entries are on this page", older ? "The search has not reached the start of the log: press Older." : "The stream has no older entries.");
  const noStream = emptyState("No entries were found", "Give the whole name of a stream, such as ", element("code", {}, "order:39"), ", or an index.");
  return [
    problems.map((text) => notice(text, "warning")),
    list({
      name: "found", columns: COLUMNS, items: entries, identify: (entry) => entry.index,
      row: (entry) => row(entry, jobs.filter((job) => job.index === entry.index), logId),
      empty: index ? noEntry : to || older ? noneHere : noStream,
    }),
  ];
}

function row(entry, jobs, logId) {
  const { index } = entry;
  return element("tr", { "data-index": index },
    element("td.index.number", {}, element("a", { href: entryUrl(index) }, count(index))),
    element("td.time", {}, time(entry.time, { hasMilliseconds: true })),
    element("td", {}, labels(entry), element("div.payload.mono", {}, preview(entry))),
    element("td.actions", {}, jobs.map((job) => jobLine(job, logId))));
}

function jobLine({ queue, index, job, outcome }, logId) {
  const details = [
    job?.attempts > 0 && plural(job.attempts, "attempt"),
    job?.worker && printable(job.worker),
    job ? stateTime(job) : { dead: "cancelled as a dead letter", unknown: "the queue has no record of it" }[outcome],
  ];
  return element("div.job", { key: queue, "data-queue": queue },
    element("div", {},
      element("a", { href: url("/queues", { name: queue }) }, printable(queue)), " ", stateBadge(job?.state ?? outcome), " ",
      element("span.label", {}, details.filter(Boolean).map((detail, position) => [position > 0 && ", ", detail])),
      job?.error && element("div.error", {}, errorText(job.error))),
    job && jobButtons({ logId, queue }, index, job.state));
}
