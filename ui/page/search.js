// What happened to a stream or an entry: the entries, each with its jobs in all queues.
//
// The URL has `q`, an index or else a stream, or `stream`, whose name may be a number; and `to`, the newest index of the page.

import { cluster, read } from "./cluster.js";
import { element, emptyState, notice, panel, reload, render, table, url } from "./dom.js";
import { count, printable, timestamp } from "./format.js";
import { errorText, jobButtons, labels, stateBadge } from "./jobs.js";
import { readEntry, scan } from "./log.js";
import { preview } from "./payload.js";

/** Each finished job costs a request. */
const PAGE_ENTRIES = 25;
const COLUMNS = ["Index.index.number", "Time.time", "Entry", "Jobs"];

export function search(root) {
  let target = {};

  async function poll(signal) {
    // Taken before the reads, so that a button never has a later log's id than the job that it shows.
    const { logId } = cluster;
    const found = await find(target, signal).catch((error) => error);
    if (!signal.aborted) render(root, resultPanel(found, target, logId));
  }

  function show(parameters, signal) {
    const text = parameters.get("q") ?? "";
    const index = /^[1-9][\d,]*$/.test(text) ? Number(text.replaceAll(",", "")) : null;
    target = { index, stream: index ? null : parameters.get("stream") ?? text, to: Number(parameters.get("to")) || null };
    document.title = "Search · Synod";
    render(root, panel("Search", null, emptyState("Searching…")));
    return poll(signal);
  }

  return { show, poll, pollMs: 5_000 };
}

/** Returns the newest entries, oldest first, and `older`: where the search for more would continue. */
async function findEntries({ index, stream, to }, signal) {
  const { last_index: last } = await read("tail", {}, signal);
  if (index) return { entries: index > last ? [] : [await readEntry(index, signal)].filter(Boolean) };
  if (!stream) return { entries: [] };
  const { entries, next } = await scan({ filter: { stream }, from: Math.min(to ?? last, last), until: 1, reverse: true, limit: PAGE_ENTRIES }, signal);
  return { entries: entries.reverse(), older: next };
}

async function find(target, signal) {
  const page = await findEntries(target, signal);
  const [jobs, problems] = [[], []];
  if (!page.entries.length) return { ...page, jobs, problems };
  // A grant may cover the entries and not the queues. That must not look like entries without jobs.
  const report = (what) => (error) => void problems.push(`The jobs of ${what} are unknown: ${error.message}`);
  const listed = await read("queues", {}, signal).catch(report("these entries"));
  for (const queue of listed?.queues ?? []) {
    if (signal.aborted) break;
    jobs.push(...(await findJobs(queue, page.entries, target.stream, signal).catch(report(`the queue "${queue.name}"`)) ?? []));
  }
  return { ...page, jobs, problems };
}

function matches({ config: { query } }, { type, tags = [] }) {
  const hasCategory = (category) => tags.some((tag) => tag.startsWith(`${category}:`));
  const matchesItem = (item) =>
    (!item.types.length || item.types.includes(type)) && item.tags.every((tag) => tags.includes(tag)) && item.categories.every(hasCategory);
  return !query?.items.length || query.items.some(matchesItem);
}

/** Returns {queue, index, job, outcome} for each of the entries that is or was a job of the queue. */
async function findJobs(queue, entries, stream, signal) {
  const path = `queues/${encodeURIComponent(queue.name)}`;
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

function resultPanel(found, { index, stream, to }, logId) {
  const title = index ? `Entry ${count(index)}` : `Stream ${printable(stream)}`;
  if (found instanceof Error) return panel(title, null, notice(found.message));
  const link = (label, parameters) => element("a.button", { href: url("/search", parameters) }, label);
  const pages = element("span.buttons", {}, found.older > 0 && link("Older", { stream, to: found.older }), to && link("Newest", { stream }));
  const rows = found.entries.map((entry) => row(entry, found.jobs.filter((job) => job.index === entry.index), logId));
  const nothing = index ? emptyState("There is no such entry", "It was removed, or the log ends before it.")
    : emptyState("No entries were found", "Give the whole name of a stream, such as ", element("code", {}, "order:39"), ", or an index.");
  return panel(title, pages, found.problems.map((text) => notice(text, "warning")), rows.length ? table("found", COLUMNS, rows) : nothing);
}

function row(entry, jobs, logId) {
  const { index } = entry;
  return element("tr", { "data-index": index },
    element("td.index.number", {}, element("a", { href: url("/entries", { at: index, entry: index }) }, count(index))),
    element("td.time", {}, timestamp(entry.time)),
    element("td", {}, labels(entry), element("div.payload.mono", {}, preview(entry))),
    element("td", {}, jobs.map((job) => jobLine(job, logId))));
}

function jobLine({ queue, index, job, outcome }, logId) {
  const details = [
    job?.attempts > 0 && `${count(job.attempts)} attempt${job.attempts > 1 ? "s" : ""}`,
    job?.worker && printable(job.worker),
    job?.next_time && `until ${timestamp(job.next_time).slice(0, 19)}`,
    !job && { dead: "cancelled as a dead letter", unknown: "the queue has no record of it" }[outcome],
  ];
  return element("div.job", { "data-queue": queue },
    element("div", {},
      element("a", { href: url("/queues", { name: queue }) }, printable(queue)), " ", stateBadge(job?.state ?? outcome), " ",
      element("span.label", {}, details.filter(Boolean).join(", ")),
      job?.error && element("div.error", {}, errorText(job.error))),
    job && jobButtons(job.state, { logId, queue, index }, reload));
}
