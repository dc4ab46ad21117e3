// The rows of a table. The URL has its `name`, a `prefix` of keys, and the key `after` which the page begins.

import { cluster, read } from "./cluster.js";
import { chip, element, emptyState, entryUrl, field, panel, time, url } from "./dom.js";
import { bytes, count, printable } from "./format.js";
import { filterField, list, pager, readPage } from "./list.js";
import { isCut, payloadSize, preview } from "./payload.js";
import { loaded, usePoll } from "./polling.js";

const ROW_PAGE = 100;
/** A listing reads the dictionary of every history file. */
const POLL_MS = 5_000;

/** A table needs no creation, so only those with a retention rule can be listed. */
function knownTables() {
  const { history, retention_rules: visibleRules = [] } = cluster.reference?.status ?? {};
  return (history?.policy?.rules ?? visibleRules).filter((rule) => rule.keep_last === 1).map((rule) => rule.category);
}

export function Tables({ parameters }) {
  const known = knownTables();
  const name = parameters.get("name") ?? known[0] ?? "";
  return [
    element("div.toolbar", {},
      field("Table", { value: name, placeholder: "e.g. config" }, (name) => url("/tables", { name: name || null })),
      element("div.chips", {}, known.map((name) => chip(name, "accent", url("/tables", { name }))))),
    name ? element(Rows, { name, parameters })
      : panel("Tables", null, emptyState("Name a table", "Those with the retention rule keepLast: 1 are listed here.")),
  ];
}

function Rows({ name, parameters }) {
  const [prefix, after] = [parameters.get("prefix"), parameters.get("after")];
  const polled = usePoll([name, prefix, after], POLL_MS, (signal) =>
    readPage({ after, size: ROW_PAGE, cursorOf: (row) => row.key }, async (after, limit) => {
      const { rows, next } = await read(`v1/tables/${encodeURIComponent(name)}`, { prefix, after, limit }, signal);
      return { items: rows, next };
    }));
  const columns = ["Key", "Value", "Version.number", "Changed.time"];
  const empty = emptyState(prefix || after || polled.data?.next ? "No rows are on this page" : "No rows are in this table");
  return panel(`Rows of ${printable(name)}`, [filterField("Keys that begin with", parameters, "prefix"), pager(polled.data?.next)],
    loaded(polled, ({ items }) => list({ name: "rows", columns, items, identify: (row) => row.key, row: (row) => line(name, row), empty })));
}

function line(table, row) {
  const href = entryUrl(row.version);
  return element("tr", {},
    element("td.name", {}, element("a", { href: url("/search", { stream: `${table}:${row.key}` }) }, printable(row.key))),
    element("td.name.mono", {}, preview(row), isCut(row) && [" ", element("a", { href }, `Show all ${bytes(payloadSize(row))}`)]),
    element("td.number", {}, element("a", { href }, count(row.version))),
    element("td.time", {}, time(row.time)));
}
