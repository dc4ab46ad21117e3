// The rows of a table. The URL has its `name`, a `prefix` of keys, and the key `after` which the page begins.

import { cluster, read } from "./cluster.js";
import { element, emptyState, navigate, notice, panel, render, table, url } from "./dom.js";
import { count, printable, timestamp } from "./format.js";
import { preview } from "./payload.js";

/** A table needs no creation, so only those with a retention rule can be listed. */
const knownTables = () => (cluster.reference?.status?.history?.policy?.rules ?? []).filter((rule) => rule.keep_last === 1).map((rule) => rule.category);

export function tables(root) {
  const [nameInput, prefixInput] = [element("input", { required: true, placeholder: "config" }), element("input")];
  const [known, rows] = [element("div.chips"), element("div")];
  function onsubmit(event) {
    event.preventDefault();
    navigate(url("/tables", { name: nameInput.value, prefix: prefixInput.value || null }));
  }
  const fields = [["Table", nameInput], ["Keys that begin with", prefixInput]].map((field) => element("label.label", {}, field));
  root.append(element("form.toolbar", { onsubmit }, fields, element("button", {}, "Show")), known, rows);
  let position = {};

  async function poll(signal) {
    render(known, knownTables().map((name) => element("a.chip.accent", { href: url("/tables", { name }) }, printable(name))));
    const { name = knownTables()[0], prefix, after } = position;
    if (!name) return render(rows, panel("Tables", null, emptyState("Name a table", "Those with the retention rule keepLast: 1 are listed here.")));
    const page = await read(`tables/${encodeURIComponent(name)}`, { prefix, after }, signal).catch((error) => error);
    if (!signal.aborted) render(rows, rowsPanel(page, name, prefix));
  }

  function show(parameters, signal) {
    position = Object.fromEntries(parameters);
    [nameInput.value, prefixInput.value] = [position.name ?? knownTables()[0] ?? "", position.prefix ?? ""];
    return poll(signal);
  }

  // A listing reads the dictionary of every history file.
  return { show, poll, pollMs: 5_000 };
}

function rowsPanel(page, name, prefix) {
  const title = `Rows of ${printable(name)}`;
  if (page instanceof Error) return panel(title, null, notice(page.message));
  const line = (row) => element("tr", {},
    element("td.name", {}, element("a", { href: url("/search", { stream: `${name}:${row.key}` }) }, printable(row.key))),
    element("td.name.mono", {}, preview(row)),
    element("td.number", {}, element("a", { href: url("/entries", { at: row.version, entry: row.version }) }, count(row.version))),
    element("td.time", {}, timestamp(row.time).slice(0, 19)));
  return panel(title, page.next && element("a.button", { href: url("/tables", { name, prefix, after: page.next }) }, "Next page"),
    page.rows.length ? table("rows", ["Key", "Value", "Version.number", "Changed.time"], page.rows.map(line)) : emptyState("No rows are on this page"));
}
