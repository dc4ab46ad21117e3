// Entries, newest first. The URL has the whole state of the view:
//   tags, categories, types, query   the filter
//   to=N | from=N      a page that ends or begins at an index
//   at=N | time=T      a page around an index or a time; with none of these four, the live tail
//   entry=N, format    the entry whose details are open

import { cluster } from "./cluster.js";
import { element, emptyState, facts, navigate, notice, render, table, url } from "./dom.js";
import { bytes, count, printable, timestamp } from "./format.js";
import { PAGE_ENTRIES, firstPage, indexAt, readBounds, readEntry, scan } from "./log.js";
import { download, formatPayload, formatsOf, payloadSize, preview } from "./payload.js";

/** How many newer entries are shown above the target of a jump. */
const CONTEXT_ENTRIES = 5;
const MAX_ROW_TAGS = 2;
const FILTER_LABELS = { tags: "tag", categories: "category", types: "type", query: "query" };

/** Accepts an index as the page prints it, with commas. Returns NaN for anything else. */
const parseIndex = (text) => (/^\d[\d,]{0,24}$/.test(text) ? Number(text.replaceAll(",", "")) : NaN);

function parseState(parameters) {
  const index = (name) => (parameters.has(name) ? parseIndex(parameters.get(name)) : null);
  const filter = { tags: parameters.getAll("tags"), categories: parameters.getAll("categories"), types: parameters.getAll("types"), query: parameters.get("query") };
  const position = { to: index("to"), from: index("from"), at: index("at"), time: parameters.get("time") };
  const isLive = Object.values(position).every((value) => value === null);
  return { filter, position, isLive, entry: index("entry"), format: parameters.get("format") };
}

/** Returns the `index` of a position in a non-empty log. If it is `outside`, that has a `warning` and `isAfterEnd`. */
async function locate({ to, from, at, time }, bounds, signal) {
  const { first_index: first, last_index: last } = bounds;
  const index = to ?? from ?? at;
  if (index === null) return locateTime(Date.parse(time), bounds, signal);
  if (Number.isNaN(index)) throw new Error("The index in the address is not valid.");
  if (index >= first && index <= last) return { index };
  const warning = index > 0 && index < first ? `Entry ${count(index)} was removed.` : `The log has no entry ${count(index)}.`;
  return { outside: { warning, isAfterEnd: index > last } };
}

async function locateTime(time, bounds, signal) {
  if (Number.isNaN(time)) throw new Error("The time in the address is not valid.");
  const index = await indexAt(time, bounds, signal);
  if (index > bounds.first_index && index < bounds.last_index) return { index };
  const found = (await readEntry(index, signal))?.time;
  const [isBeforeStart, isAfterEnd] = [index === bounds.first_index && time < Date.parse(found), time > Date.parse(found)];
  if (!isBeforeStart && !isAfterEnd) return { index };
  return { outside: { warning: `The log has no entries ${isAfterEnd ? "after" : "before"} ${timestamp(found)}.`, isAfterEnd } };
}

/**
 * Returns a page: its `entries`, the range of indexes from `low` to `high` that was searched for them, the `target` of a jump,
 * the range of the log, and whether the position is `outside` it. A live page reads only what is newer than `previous`, and
 * skips what would not fit.
 */
async function loadPage({ filter, position, isLive }, previous, signal) {
  const logId = cluster.logId;
  const bounds = await readBounds(signal);
  const { first_index: first, last_index: last } = bounds;
  const older = (from, until = first, limit = PAGE_ENTRIES) => scan({ filter, from, until, limit, reverse: true }, signal);
  const newer = (from, limit) => scan({ filter, from, until: last, limit, reverse: false }, signal);
  const { index: start, outside } = isLive || last < first ? {} : await locate(position, bounds, signal);
  const page = (entries, low, high, target) =>
    ({ entries, low: Math.max(low, first), high: Math.min(high, last), target, first, last, logId, outside });
  if (last < first) return page([], first, last);
  if (isLive) {
    const known = previous?.logId === logId && previous.high >= first ? previous : { entries: [], low: first, high: first - 1 };
    const retained = known.entries.filter(({ index }) => index >= first);
    // After a failover, the new member may lag behind for a moment.
    if (last <= known.high) return { ...known, entries: retained, first, low: Math.max(known.low, first) };
    const { entries, next } = await older(last, known.high + 1);
    if (next > known.high) return page(entries, next + 1, last);
    // A tombstone may hide or redact entries that are on the page.
    if (retained.length && entries.some((entry) => entry.tombstone)) return loadPage({ filter, position, isLive }, null, signal);
    const all = [...entries, ...retained];
    const shown = firstPage(all);
    return page(shown, shown.length < all.length ? shown.at(-1).index : known.low, last);
  }
  const nearestEnd = outside?.isAfterEnd ? { to: last, from: null } : { to: null, from: first };
  const { to, from } = outside ? nearestEnd : position;
  if (to !== null) {
    const { entries, next } = await older(to);
    return page(entries, next + 1, to);
  }
  if (from !== null) {
    const { entries, next } = await newer(from, PAGE_ENTRIES);
    return page(entries.reverse(), from, next - 1);
  }
  const after = await newer(start, CONTEXT_ENTRIES + 1);
  const before = await older(start - 1, first, PAGE_ENTRIES - after.entries.length);
  const target = after.entries[0]?.index;
  return page([...after.entries.reverse(), ...before.entries], before.next + 1, after.next - 1, target);
}

export function entries(root) {
  const [controls, chips, list, details] = ["div.buttons", "div.chips", "section.card.list", "aside.card.details"].map((tag) => element(tag));
  let [state, page, error, selected] = [null, null, null, null];
  const link = (changes = {}) => url("/entries", { ...state.filter, ...changes });
  // The URL of this page. That of a live page is where it is now, so that it stands still while an entry is read.
  const here = (changes) => link({ ...(state.isLive ? { to: page?.high } : state.position), ...changes });
  const withTerm = (kind, term) => link({ ...state.position, query: null, [kind]: [...new Set([...state.filter[kind], term])] });

  root.append(
    element("div.toolbar", {},
      field("Stream or tag", { placeholder: "e.g. order:17" }, (tag) => withTerm("tags", tag)),
      field("Category", { placeholder: "e.g. order" }, (category) => withTerm("categories", category)),
      field("Type", { placeholder: "e.g. withdrawn" }, (type) => withTerm("types", type)),
      field("Go to index", { placeholder: "e.g. 1200", inputmode: "numeric", pattern: "[0-9][0-9,]{0,18}" }, (index) => link({ at: index.replaceAll(",", "") })),
      field("Go to time", { type: "datetime-local", step: 1, max: "9999-12-31T23:59" }, (time) => link({ time: new Date(time).toISOString() })),
      controls),
    chips, element("div.split", {}, list, details));

  function drawControls() {
    const step = (label, isEnabled, position) =>
      element("a.button", isEnabled ? { href: link(position) } : { "aria-disabled": "true" }, label);
    const [hasOlder, hasNewer] = [page && page.low > page.first, page && !state.isLive && page.high < Math.max(page.last, cluster.lastIndex)];
    render(controls,
      step("Oldest", hasOlder, { from: page?.first }), step("Older", hasOlder, { to: page?.low - 1 }), step("Newer", hasNewer, { from: page?.high + 1 }),
      state.isLive ? element("a.button.live", { href: here() }, "Pause") : element("a.button.primary", { href: link() }, "Live tail"));
    const chip = (kind, term, rest) =>
      element("a.chip.removable", { href: link({ ...state.position, [kind]: rest }), title: "Remove this filter" },
        element("span.note", {}, FILTER_LABELS[kind]), printable(term));
    const terms = (kind) => state.filter[kind].map((term) => chip(kind, term, state.filter[kind].filter((other) => other !== term)));
    render(chips, terms("tags"), terms("categories"), terms("types"), state.filter.query && chip("query", state.filter.query, null));
  }

  function row(entry) {
    const { index, type, tags = [] } = entry;
    const href = here({ entry: index });
    const onclick = (event) => event.target.closest("a") || getSelection().toString() || navigate(href);
    const [date, time] = timestamp(entry.time).split(" ");
    return element(`tr.${index === state.entry ? "selected" : index === page.target ? "target" : ""}`, { onclick, "data-index": index },
      element("td.index.number", {}, element("a", { href }, count(index))),
      element("td.time", {}, element("span.date", {}, `${date} `), time),
      element("td.type", {}, element("div", {}, type && element("a.chip.accent", { href: withTerm("types", type) }, printable(type)))),
      element("td.tags", {}, element("div", {}, tags.slice(0, MAX_ROW_TAGS).map(tagChip),
        tags.length > MAX_ROW_TAGS && element("span.note", {}, `+${tags.length - MAX_ROW_TAGS}`))),
      element("td.payload.mono", {}, preview(entry)),
      element("td.size.number", {}, bytes(payloadSize(entry))));
  }

  const tagChip = (tag) => element("a.chip", { href: withTerm("tags", tag) }, printable(tag));

  function drawList() {
    drawControls();
    if (!page) return render(list, error ? notice(error.message) : emptyState("Loading"));
    const { entries, first, last, low, high, outside } = page;
    render(list,
      element("header", {}, element("h2", {}, state.isLive ? element("span.dot.good.pulse", {}, "Live tail") : "Entries"),
        element("span.note", {}, last >= first && `${count(low)} to ${count(high)}; the log has ${count(first)} to ${count(last)}`)),
      error && notice(error.message),
      outside && notice(`${outside.warning}${entries.length ? " These are the nearest." : ""}`, "warning"),
      entries.length ? table("entries", ["Index.index.number", "Time.time", "Type.type", "Tags.tags", "Payload", "Size.size.number"], entries.map(row))
        : emptyPage(page));
  }

  function drawDetails() {
    details.hidden = !selected;
    if (!selected) return render(details);
    render(details,
      element("header", {}, element("h2", {}, `Entry ${count(state.entry)}`), element("a.button", { href: here() }, "Close")),
      selected instanceof Error ? notice(selected.message) : entryDetails(selected, state.format, tagChip, (format) => here({ entry: state.entry, format })));
  }

  async function load(signal) {
    const result = await loadPage(state, page, signal).catch((failure) => failure);
    if (signal.aborted) return;
    [page, error] = result instanceof Error ? [page, result] : [result, null];
    drawList();
  }

  async function loadSelected(signal) {
    const found = state.entry === null ? null : page?.entries.find(({ index }) => index === state.entry)
      ?? await readEntry(state.entry, signal).catch((failure) => failure) ?? new Error("The log has no such entry: it was removed, or is still to come.");
    if (signal.aborted) return;
    selected = found;
    drawDetails();
  }

  details.hidden = true;
  return {
    async show(parameters, signal) {
      const previous = state;
      state = parseState(parameters);
      const isSame = (key) => url("", state[key]) === (previous && url("", previous[key]));
      const isPause = previous?.isLive && state.position.to === page?.high;
      if (!isSame("filter") || !(isSame("position") || isPause)) [page, error] = [null, null];
      drawList();
      if (!page) await load(signal);
      await loadSelected(signal);
    },
    async poll(signal) {
      const isStale = !page || page.logId !== cluster.logId;
      const isAfterEnd = page && (page.last < page.first || page.outside?.isAfterEnd);
      if (state.isLive || isStale || (isAfterEnd && cluster.lastIndex > page.last)) await load(signal);
      // After a restore, the selected index may be another entry.
      if (isStale || selected instanceof Error) await loadSelected(signal);
    },
    draw: drawControls,
    pollMs: 500,
  };
}

function emptyPage({ first, last, low, high }) {
  if (last === 0) return emptyState("The log is empty", "Append an entry with ", element("code", {}, "synod append hello"), ".");
  if (last < first) return emptyState("All entries were removed", `The last index is ${count(last)}.`);
  return emptyState("No entry matches", `The indexes ${count(low)} to ${count(high)} were searched.`);
}

/** An input with a button. `target` returns the URL for its value. */
function field(label, attributes, target) {
  const input = element("input", { ...attributes, required: true, autocomplete: "off", spellcheck: "false", "aria-label": label });
  const onsubmit = (event) => {
    event.preventDefault();
    navigate(target(input.value));
    if (input.type === "text") input.value = "";
  };
  return element("form.field", { onsubmit }, element("span.label", {}, label),
    element("div", {}, input, element("button", { "aria-label": `Apply: ${label}` }, "→")));
}

function entryDetails(entry, requestedFormat, tagChip, formatUrl) {
  const formats = formatsOf(entry);
  const format = formats.includes(requestedFormat) ? requestedFormat : formats[0];
  const { content, isTruncated } = formatPayload(entry, format);
  const tab = (name) =>
    element("a", { href: formatUrl(name), "aria-current": name === format && "true" }, { json: "JSON", text: "Text", hex: "Hex" }[name]);
  const headers = Object.entries(entry.headers ?? {}).map(([name, value]) => element("div.mono", {}, printable(`${name}: ${value}`)));
  return [
    facts([
      ["Time", [timestamp(entry.time), element("span.note.mono", {}, entry.time)]],
      entry.type && ["Type", printable(entry.type)],
      entry.tags && ["Tags", entry.tags.map(tagChip)],
      (entry.tombstone || entry.redacted) && ["State", preview(entry)],
      ["Appended by", entry.grant ? `Grant ${printable(entry.grant)}` : "A member's own socket"],
      headers.length > 0 && ["Headers", headers],
      ["Size", bytes(payloadSize(entry))],
    ]),
    element("div.section-head", {}, element("div.segments", {}, formats.map(tab)), element("button", { onclick: () => download(entry) }, "Download")),
    isTruncated && notice("Only the beginning is shown. Download the payload to see all of it.", "warning"),
    element(`pre.${format}`, { tabindex: 0 }, content),
  ];
}
