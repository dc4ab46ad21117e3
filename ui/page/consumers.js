// Consumers and their lag. The URL has a `filter` of names, and the name `after` which the page begins.

import { Chart } from "./chart.js";
import { addPoint, read } from "./cluster.js";
import { badge, element, emptyState, meter, panel, url } from "./dom.js";
import { compact, count, duration, printable } from "./format.js";
import { filterField, isNarrowed, list, pager, slicePage } from "./list.js";
import { loaded, usePoll } from "./polling.js";

const CHART_SERIES = 6;
const POLL_MS = 1_000;
const COLUMNS = ["Name", "Position.number", "Lag.number", "Progress.progress", "Expires when idle for.number"];

/** Returns the member's response, and the `timeline` of the largest lags since the view was opened. */
async function readConsumers(signal, { timeline = [] } = {}) {
  const response = await read("v1/consumers", {}, signal);
  const largest = response.consumers.toSorted((a, b) => b.lag - a.lag).slice(0, CHART_SERIES);
  addPoint(timeline, { time: Date.now() / 1000, lag: Object.fromEntries(largest.map(({ name, lag }) => [name, lag])) });
  return { ...response, timeline };
}

export function Consumers({ parameters }) {
  const polled = usePoll([], POLL_MS, readConsumers);
  const { consumers = [], timeline } = polled.data ?? {};
  const { items, next } = slicePage(consumers, parameters);
  const empty = isNarrowed(parameters) ? emptyState("No consumer matches")
    : emptyState("There are no consumers", "Register one with ", element("code", {}, "synod consumer register NAME"),
      ". On a client port, only those that your grant covers are listed.");
  return [
    panel("Consumers", ["Retention keeps the entries after a consumer's position", filterField("Name contains", parameters), pager(next)],
      loaded(polled, (bounds) => list({ name: "consumers", columns: COLUMNS, items, row: (consumer) => row(consumer, bounds), empty }))),
    consumers.length > 0 && element(Chart, {
      title: "Consumer lag", note: `entries; the ${CHART_SERIES} largest`, format: compact, minimum: 4,
      points: timeline, field: "lag", names: Object.keys(timeline.at(-1).lag).sort(),
    }),
  ];
}

function row({ name, index, lag, expiry_ms: expiry }, { first_index: first, last_index: last }) {
  const retained = Math.max(1, last - first + 1);
  return element("tr", {},
    element("td.name", {}, element("strong", {}, printable(name))),
    element("td.number", {}, element("a", { href: url("/entries", { at: Math.min(index + 1, last) }), title: "Show its next entry" }, count(index))),
    element("td.number", {}, lag ? count(lag) : badge("caught up", "good")),
    element("td.progress", {}, meter(Math.max(0, retained - lag), retained, "Processed entries")),
    element("td.number", {}, expiry ? duration(expiry / 1000) : "Never"));
}
