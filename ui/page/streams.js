// Streams, types and retention. The URL has the `category` and the name `after` which the page begins.

import { cluster, read } from "./cluster.js";
import { badge, element, emptyState, facts, notice, panel, render, table, url } from "./dom.js";
import { bytes, count, duration, printable, timestamp } from "./format.js";

export function streams(root) {
  const [list, types, retention] = ["div", "div", "div"].map((tag) => element(tag));
  root.append(element("div.columns", {}, retention, types), list);
  let position = {};
  const draw = () => render(retention, retentionPanel(cluster.reference?.status));

  async function poll(signal) {
    const requests = [read("streams", position, signal), read("types", {}, signal)];
    const [streamPage, typePage] = await Promise.all(requests.map((request) => request.catch((error) => error)));
    if (signal.aborted) return;
    render(list, streamsPanel(streamPage, position));
    render(types, typesPanel(typePage));
  }

  function show(parameters, signal) {
    position = { category: parameters.get("category"), after: parameters.get("after") };
    draw();
    return poll(signal);
  }

  // A listing reads the dictionary of every history file.
  return { show, poll, draw, pollMs: 5_000 };
}

function streamsPanel(page, { category }) {
  const title = category ? `Streams of ${printable(category)}` : "Streams";
  if (page instanceof Error) return panel(title, null, notice(page.message));
  return panel(title, page.next && element("a.button", { href: url("/streams", { category, after: page.next }) }, "Next page"),
    page.streams.length ? table("streams", ["Name", "Category", "Version.number", "Last entry"], page.streams.map(row))
      : emptyState("No streams are on this page", "Append to one with ", element("code", {}, "synod append --stream order:17 hello"), "."));
}

function row({ name, version, time }) {
  const category = /^([^:]+):/.exec(name)?.[1];
  return element("tr", {},
    element("td.name", {}, element("a", { href: url("/entries", { tags: name }) }, printable(name))),
    element("td.name", {}, category && element("a.chip", { href: url("/streams", { category }) }, printable(category))),
    element("td.number", {}, count(version)),
    element("td", {}, timestamp(time).slice(0, 19)));
}

function typesPanel(page) {
  if (page instanceof Error) return panel("Types", null, notice(page.message));
  const chip = (type) => element("a.chip.accent", { href: url("/entries", { types: type }) }, printable(type));
  return panel("Types", page.next && "the first ones; synod stream types lists all",
    page.types.length ? facts([["Stored", page.types.map(chip)]]) : emptyState("No entry has a type"));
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
