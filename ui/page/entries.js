// Entries, newest first. The URL has the whole state of the view:
//   tags, categories, types, query   the filter
//   to=N | from=N      a page that ends or begins at an index
//   at=N | time=T      a page around an index or a time; with none of these four, the live tail
//   entry=N, format    the entry whose details are open

import { cluster } from "./cluster.js";
import { chip, element, emptyState, facts, field, navigate, notice, tabs, time, url, useMemo } from "./dom.js";
import { loadPage } from "./entry-pages.js";
import { LOCAL_ZONE, bytes, count, printable } from "./format.js";
import { list, pageLink } from "./list.js";
import { readEntry } from "./log.js";
import { announce } from "./outcomes.js";
import { download, formatPayload, formatsOf, payloadSize, preview } from "./payload.js";
import { loaded, refreshViews, usePoll } from "./polling.js";

const POLL_MS = 500;
const DETAILS_POLL_MS = 2_000;
const MAX_ROW_TAGS = 2;
const FILTER_LABELS = { tags: "tag", categories: "category", types: "type", query: "query" };
const FORMAT_LABELS = { json: "JSON", text: "Text", hex: "Hex" };
const COLUMNS = ["Index.index.number", "Time.time", "Type.type", "Tags.tags", "Payload", "Size.size.number"];

/** Accepts an index as the page prints it, with commas. Returns NaN for anything else. */
const parseIndex = (text) => (/^\d[\d,]{0,24}$/.test(text) ? Number(text.replaceAll(",", "")) : NaN);

function parseState(parameters) {
  const index = (name) => (parameters.has(name) ? parseIndex(parameters.get(name)) : null);
  const filter = { tags: parameters.getAll("tags"), categories: parameters.getAll("categories"), types: parameters.getAll("types"), query: parameters.get("query") };
  const position = { to: index("to"), from: index("from"), at: index("at"), time: parameters.get("time") };
  const isLive = Object.values(position).every((value) => value === null);
  return { filter, position, isLive, entry: index("entry"), format: parameters.get("format") };
}

/** The URLs that a page links to. */
function linksOf({ filter, position, isLive }, page) {
  const to = (changes = {}) => url("/entries", { ...filter, ...changes });
  return {
    to,
    // The URL of a live page is where it is now, so that it stands still while an entry is read.
    here: (changes) => to({ ...(isLive ? { to: page?.high } : position), ...changes }),
    withTerm: (kind, term) => to({ ...position, query: null, [kind]: [...new Set([...filter[kind], term])] }),
  };
}

export function Entries({ parameters }) {
  const state = parseState(parameters);
  const polled = usePoll([url("", state.filter), url("", state.position)], POLL_MS, (signal, previous) => loadPage(state, previous, signal));
  const page = polled.data;
  const links = linksOf(state, page);
  const range = page && page.last >= page.first && `${count(page.low)} to ${count(page.high)}; the log has ${count(page.first)} to ${count(page.last)}`;
  return [
    toolbar(state, page, links),
    filterChips(state, links),
    element("div.split", {},
      element("section.card.list", {},
        element("header", {}, element("h2", {}, state.isLive ? element("span.dot.good.pulse", {}, "Live tail") : "Entries"), element("span.note", {}, range)),
        loaded(polled, () => entryList(state, page, links))),
      state.entry !== null && element(Details, { index: state.entry, format: state.format, links })),
  ];
}

function toolbar({ isLive }, page, links) {
  const [hasOlder, hasNewer] = [page && page.low > page.first, page && !isLive && page.high < Math.max(page.last, cluster.lastIndex)];
  return element("div.toolbar", {},
    field("Stream or tag", { placeholder: "e.g. order:17" }, (tag) => links.withTerm("tags", tag)),
    field("Category", { placeholder: "e.g. order" }, (category) => links.withTerm("categories", category)),
    field("Type", { placeholder: "e.g. withdrawn" }, (type) => links.withTerm("types", type)),
    field("Go to index", { placeholder: "e.g. 1200", inputmode: "numeric", pattern: "\\s*[0-9][0-9,]{0,18}\\s*" }, (index) => links.to({ at: index.replaceAll(",", "") })),
    field(`Go to time (${LOCAL_ZONE})`, { type: "datetime-local", step: 1, max: "9999-12-31T23:59" }, (text) => links.to({ time: new Date(text).toISOString() })),
    element("div.buttons", {},
      pageLink("Oldest", hasOlder && links.to({ from: page.first })),
      pageLink("Older", hasOlder && links.to({ to: page.low - 1 })),
      pageLink("Newer", hasNewer && links.to({ from: page.high + 1 })),
      isLive ? element("a.button.live", { href: links.here() }, "Pause") : element("a.button.primary", { href: links.to() }, "Live tail")));
}

function filterChips({ filter, position }, links) {
  const removable = (kind, term, rest) =>
    element("a.chip.removable", { href: links.to({ ...position, [kind]: rest }), title: "Remove this filter" },
      element("span.note", {}, FILTER_LABELS[kind]), element("bdi", {}, printable(term)));
  const terms = (kind) => filter[kind].map((term) => removable(kind, term, filter[kind].filter((other) => other !== term)));
  return element("div.chips", {}, ["tags", "categories", "types"].map(terms), filter.query && removable("query", filter.query, null));
}

function entryList(state, page, links) {
  const { entries, target, outside } = page;
  const isTargetMissing = target !== undefined && !entries.some(({ index }) => index === target);
  const isFiltered = url("", state.filter) !== "";
  const warning = outside?.warning
    ?? (isTargetMissing && `Entry ${count(target)} was removed, or is one of the log's own records${isFiltered ? ", or does not match the filter" : ""}.`);
  const highlight = (index) => (index === state.entry ? "selected" : index === target ? "target" : "");
  return [
    warning && notice(`${warning}${entries.length ? " These are the nearest." : ""}`, "warning"),
    list({ name: "entries", columns: COLUMNS, items: entries, identify: (entry) => entry.index, row: (entry) => row(entry, highlight(entry.index), links), empty: emptyPage(page) }),
  ];
}

const tagChips = (tags, links) => tags.map((tag) => chip(tag, "", links.withTerm("tags", tag)));

function row(entry, highlight, links) {
  const { index, type, tags = [] } = entry;
  const href = links.here({ entry: index });
  const onClick = (event) => event.target.closest("a") || getSelection().toString() || navigate(href);
  return element(`tr.${highlight}`, { onClick, "data-index": index },
    element("td.index.number", {}, element("a", { href }, count(index))),
    element("td.time", {}, time(entry.time, { hasMilliseconds: true })),
    element("td.type", {}, element("div", {}, type && chip(type, "accent", links.withTerm("types", type)))),
    element("td.tags", {}, element("div", {}, tagChips(tags.slice(0, MAX_ROW_TAGS), links),
      tags.length > MAX_ROW_TAGS && element("span.note", {}, `+${tags.length - MAX_ROW_TAGS}`))),
    element("td.payload.mono", {}, preview(entry)),
    element("td.size.number", {}, bytes(payloadSize(entry))));
}

function emptyPage({ first, last, low, high }) {
  if (last === 0) return emptyState("The log is empty", "Append an entry with ", element("code", {}, "synod append hello"), ".");
  if (last < first) return emptyState("All entries were removed", `The last index is ${count(last)}.`);
  return emptyState("No entry matches", `The indexes ${count(low)} to ${count(high)} were searched.`);
}

function Details({ index, format, links }) {
  const polled = usePoll([index], DETAILS_POLL_MS, async (signal) => (await readEntry(index, signal)) ?? null);
  return element("aside.card.details", {},
    element("header", {}, element("h2", {}, `Entry ${count(index)}`), element("a.button", { href: links.here() }, "Close")),
    loaded(polled, (entry) => entry
      ? [entryFacts(entry, links), element(Payload, { entry, requestedFormat: format, links })]
      : notice("The log has no such entry: it was removed, or is still to come.")));
}

function entryFacts(entry, links) {
  const headers = Object.entries(entry.headers ?? {}).map(([name, value]) => element("div.mono", {}, printable(`${name}: ${value}`)));
  return facts([
    ["Time", [time(entry.time, { hasMilliseconds: true }), element("span.note.mono", {}, entry.time)]],
    entry.due_time && ["Due", time(entry.due_time)],
    entry.type && ["Type", printable(entry.type)],
    entry.tags && ["Tags", tagChips(entry.tags, links)],
    (entry.tombstone || entry.redacted) && ["State", preview(entry)],
    ["Appended by", entry.grant ? `Grant ${printable(entry.grant)}` : "A member's own socket"],
    headers.length > 0 && ["Headers", headers],
    ["Size", bytes(payloadSize(entry))],
  ]);
}

function Payload({ entry, requestedFormat, links }) {
  // Formatting a large payload takes too long to repeat it for each refresh.
  const { formats, format, content, isTruncated } = useMemo(() => {
    const formats = formatsOf(entry);
    const format = formats.includes(requestedFormat) ? requestedFormat : formats[0];
    return { formats, format, ...formatPayload(entry, format) };
  }, [entry.text, entry.base64, requestedFormat]);
  const tab = (name) => ({ label: FORMAT_LABELS[name], href: links.here({ entry: entry.index, format: name }), isCurrent: name === format });
  return [
    element("div.section-head", {}, tabs(formats.map(tab)), element("button", { onClick: () => downloadCurrent(entry.index) }, "Download")),
    isTruncated && notice("Only the beginning is shown. Download the payload to see all of it.", "warning"),
    element(`pre.${format}`, { tabIndex: 0 }, content),
  ];
}

/** Reads the entry again, because it may have been erased since the last refresh. */
async function downloadCurrent(index) {
  try {
    const entry = await readEntry(index, new AbortController().signal);
    if (!entry || entry.redacted) throw new Error("its payload was removed.");
    download(entry);
  } catch (error) {
    announce("download", { text: `Entry ${count(index)} was not downloaded: ${error.message}`, tone: "bad" });
    refreshViews();
  }
}
