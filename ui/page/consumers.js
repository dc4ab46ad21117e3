// Consumers and their lag.

import { Chart } from "./chart.js";
import { addPoint, read } from "./cluster.js";
import { badge, element, emptyState, meter, notice, panel, render, table, url } from "./dom.js";
import { compact, count, duration, printable } from "./format.js";

const CHART_SERIES = 6;

export function consumers(root) {
  const list = element("div");
  const chart = new Chart({ title: "Consumer lag", note: `entries; the ${CHART_SERIES} largest`, format: compact, minimum: 4 });
  const timeline = [];
  chart.element.hidden = true;
  root.append(list, chart.element);

  async function poll(signal) {
    const response = await read("consumers", {}, signal).catch((error) => error);
    if (signal.aborted) return;
    if (response instanceof Error) return render(list, panel("Consumers", null, notice(response.message)));
    const { consumers } = response;
    render(list, panel("Consumers", "Retention keeps the entries after a consumer's position",
      consumers.length
        ? table("consumers", ["Name", "Position.number", "Lag.number", "Progress.progress", "Expires when idle for.number"], consumers.map((consumer) => row(consumer, response)))
        : emptyState("There are no consumers", "Register one with ", element("code", {}, "synod consumer register NAME"),
          ". On a client port, only those that your grant covers are listed.")));
    const largest = consumers.toSorted((a, b) => b.lag - a.lag).slice(0, CHART_SERIES);
    addPoint(timeline, { time: Date.now() / 1000, lag: Object.fromEntries(largest.map(({ name, lag }) => [name, lag])) });
    chart.element.hidden = !consumers.length;
    chart.draw(timeline, "lag", largest.map(({ name }) => name).sort(), { seconds: 60 });
  }

  return { show: (_, signal) => poll(signal), poll, destroy: () => chart.destroy() };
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
