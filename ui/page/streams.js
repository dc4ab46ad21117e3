// Streams, types and retention. The URL has a `filter`, with which the names begin, and the name `after` which the page begins.

import { cluster, read } from "./cluster.js";
import { badge, chip, element, emptyState, facts, panel, time, url } from "./dom.js";
import { bytes, count, duration, printable } from "./format.js";
import { filterField, list, pager, readPage } from "./list.js";
import { loaded, usePoll } from "./polling.js";

const STREAM_PAGE = 50;
/** A listing reads the dictionary of every history file. */
const POLL_MS = 5_000;
const MAX_NAME_BYTES = 255;
const COLUMNS = ["Name", "Category", "Version.number", "Last entry.time"];

const categoryOf = (name) => /^([^:]+):/.exec(name)?.[1];

export function Streams({ parameters }) {
  const prefix = parameters.get("filter") ?? (parameters.has("category") ? `${parameters.get("category")}:` : "");
  const after = parameters.get("after");
  const page = usePoll([prefix, after], POLL_MS, (signal) => readStreams(prefix, after, signal));
  const types = usePoll([], POLL_MS, (signal) => read("v1/types", {}, signal));
  const empty = prefix || after || page.data?.next ? emptyState("No streams are on this page")
    : emptyState("There are no streams", "Append to one with ", element("code", {}, "synod append --stream order:17 hello"), ".");
  const isDenied = page.error?.reason === "PERMISSION_DENIED";
  return element("div.with-side", {},
    panel("Streams", [filterField("Name begins with", parameters), pager(page.data?.next)],
      loaded(page, ({ items }) => list({ name: "streams", columns: COLUMNS, items, row, empty })),
      isDenied && emptyState("Name a category that your grant covers", "Type it with its colon, such as ", element("code", {}, "order:"), ".")),
    element("div.stack", {}, typesPanel(types), retentionPanel(cluster.reference?.status)));
}

/** A member lists the names in byte order after a cursor, so those with a prefix are one run of that list. */
function readStreams(prefix, after, signal) {
  return readPage({ after: after ?? cursorBefore(prefix), size: STREAM_PAGE, cursorOf: (stream) => stream.name }, async (after, limit) => {
    const { streams, next } = await read("v1/streams", { category: categoryOf(prefix), after, limit }, signal);
    return { items: streams.filter(({ name }) => name.startsWith(prefix)), next: next?.startsWith(prefix) ? next : undefined };
  });
}

/** A name just before `prefix`: its last character is lowered, and followed by the highest one. */
function cursorBefore(prefix) {
  const characters = [...prefix];
  if (!characters.length) return null;
  const lowered = characters.slice(0, -1).join("") + String.fromCodePoint(Math.max(0, characters.at(-1).codePointAt(0) - 1));
  const cursor = `${lowered}\u{10ffff}`;
  return new TextEncoder().encode(cursor).length <= MAX_NAME_BYTES ? cursor : lowered;
}

function row({ name, version, time: changed }) {
  const category = categoryOf(name);
  return element("tr", {},
    element("td.name", {}, element("a", { href: url("/entries", { tags: name }) }, printable(name))),
    element("td.category", {}, category && chip(category, "", url("/streams", { filter: `${category}:` }))),
    element("td.number", {}, count(version)),
    element("td.time", {}, time(changed)));
}

function typesPanel(polled) {
  const link = (type) => chip(type, "accent", url("/entries", { types: type }));
  return panel("Types", polled.data?.next && "the first ones; synod stream types lists all",
    loaded(polled, ({ types }) => (types.length ? element("div.types", {}, types.map(link)) : emptyState("No entry has a type"))));
}

const span = (ms) => duration(ms / 1000);

function describeRule({ types, category, max_age_ms: age, max_idle_ms: idle, keep_last: last, truncate }) {
  if (truncate) return element("div", {}, element("code", {}, printable(category ? `${category}:*` : "other streams")), " as the default");
  const lifetime = age ? `for ${span(age)}` : idle ? `until idle for ${span(idle)}` : last ? `the last ${count(last)} of each stream` : "forever";
  return element("div", {}, element("code", {}, printable(category ? `${category}:*` : types.join(", "))), ` ${lifetime}`);
}

function describeTiering({ enabled, recalling, damaged_files: damaged, ...sizes } = {}) {
  if (!enabled && !recalling) return "Off";
  return [
    `${recalling ? "Ending: " : ""}${bytes(sizes.local_bytes)} local, ${bytes(sizes.remote_bytes)} remote `,
    ...damaged.slice(0, 3).map((file) => badge(`${count(file.first_index)} to ${count(file.last_index)} damaged in the archive`, "warning")),
  ];
}

function describeCopy({ kind, name, unknown, clean_through: cleanThrough, waits_for: delay, due_in_ms: due }, deletedThrough) {
  const state = cleanThrough >= deletedThrough ? "clean" : unknown ? "unknown" : "pending";
  const deadline = due === undefined ? "no deadline" : due ? `due in ${span(due)}` : "due now";
  const details = state === "clean" ? "" : `: waits for ${delay} (${deadline})`;
  return element("div", {}, badge(state, state === "clean" ? "" : "warning"), printable(` ${kind} ${name}${details}`));
}

function retentionPanel({ history, settings } = {}) {
  if (!history || !settings) return panel("Retention", null, emptyState("Unknown", "On a client port, this needs a grant with allConsumers."));
  const { policy, purge, grace_left_ms: grace } = history;
  const { age_ms: age, entries, bytes: size } = settings.retention ?? {};
  const bounds = [age && span(age), entries && `${count(entries)} entries`, size && bytes(size)].filter(Boolean);
  return panel("Retention", grace ? badge(`stricter rules apply in ${span(grace)}`, "warning") : null, facts([
    ["Rules", policy?.rules.length ? policy.rules.map(describeRule) : "None"],
    ["Default", [bounds.join(", ") || "Forever", ...(history.streams_exceed_retention ? [" ", badge("streams without a rule exceed it", "warning")] : [])]],
    ["History", `${bytes(history.bytes)} in ${count(history.files)} files, up to index ${count(history.sealed_through)}`],
    ["Tiering", describeTiering(history.tiering)],
    ["Purge", purge.purged_through >= purge.deleted_through ? "Nothing to purge" : printable(`Waits for ${purge.waits_for.join("; ")}`)],
    ...(purge.deleted_through > 0 ? [["Deleted entries", purge.copies.map((copy) => describeCopy(copy, purge.deleted_through))]] : []),
  ]));
}
