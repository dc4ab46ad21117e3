// The overview: key numbers, members, charts, the backup and events.

import { Chart } from "./chart.js";
import { TIMELINE_SECONDS, cluster } from "./cluster.js";
import { badge, element, emptyState, facts, panel, render, tile, url } from "./dom.js";
import { bytes, clock, compact, count, duration, printable, timestamp } from "./format.js";
import { membersPanel } from "./members.js";

const RANGES = new Map([["1m", 60], ["5m", 300], ["15m", TIMELINE_SECONDS]]);
const NO_METRICS = "This needs the member's metrics: pass its health port to synod ui as --metrics.";

export function overview(root, refreshCluster) {
  const [tiles, members, ranges, details] =
    ["div.tiles", "div", "div.section-head", "div.columns"].map((tag) => element(tag));
  const charts = {
    rate: new Chart({ title: "Append rate", note: "entries per second", format: compact, minimum: 4, isFilled: true }),
    // One election would flatten a linear chart.
    latency: new Chart({ title: "Append latency", note: "p99 is estimated from a histogram", format: duration, minimum: 0.01, isLogarithmic: true }),
    lag: new Chart({ title: "Replication lag", note: "entries behind the newest", format: compact, minimum: 4 }),
    sync: new Chart({ title: "Disk write latency", note: "mean, with fsync", format: duration, minimum: 0.001 }),
  };
  root.append(tiles, members, ranges, element("div.columns", {}, Object.values(charts).map((chart) => chart.element)), details);
  let range = "1m";

  function draw() {
    render(tiles, keyNumbers());
    render(members, membersPanel(refreshCluster));
    const link = (name) => element("a", { href: url("/", { range: name }), "aria-current": name === range && "true" }, name);
    render(ranges, element("span.note", {}, "Sampled each second while this page is open. A dashed line is a new leader."),
      element("div.segments", {}, [...RANGES.keys()].map(link)));
    const marks = cluster.events.filter((event) => event.isElection).map((event) => event.time / 1000);
    const names = cluster.members.filter((member) => member.source).map((member) => member.name);
    const options = (message) => ({ seconds: RANGES.get(range), marks, message });
    const hasMetrics = cluster.members.some((member) => member.hasMetrics);
    charts.rate.draw(cluster.timeline, "rate", ["Entries"], options());
    charts.latency.draw(cluster.timeline, "latency", ["Mean", "p99"], options(hasMetrics ? "No appends" : NO_METRICS));
    charts.lag.draw(cluster.timeline, "lag", names, options("The lag is not known."));
    charts.sync.draw(cluster.timeline, "sync", names, options(hasMetrics ? "No writes" : NO_METRICS));
    render(details, backupPanel(hasMetrics), eventsPanel());
  }

  return {
    show(parameters) {
      range = RANGES.has(parameters.get("range")) ? parameters.get("range") : "1m";
      draw();
    },
    draw,
    destroy: () => Object.values(charts).forEach((chart) => chart.destroy()),
  };
}

function keyNumbers() {
  const { leader, members, reference, lastIndex } = cluster;
  const { rate, latency } = cluster.timeline.at(-1) ?? { rate: {}, latency: {} };
  const healthy = members.filter((member) => !member.problem).length;
  const voters = reference?.status.configuration?.members.filter((member) => member.voter).length;
  const firstIndex = reference?.metrics.synod_first_index;
  const free = members.filter((member) => member.status?.disk).map((member) => member.status.disk.free_bytes);
  return [
    leader ? tile("Leader", printable(leader.name), `fencing epoch ${reference.status.fencing_epoch}`)
      : reference ? tile("Leader", "None", "appends wait", "bad") : tile("Leader", "Unknown", "no member responds", "bad"),
    tile("Healthy members", `${healthy} of ${members.length}`, voters ? `a quorum is ${Math.floor(voters / 2) + 1}` : null,
      healthy < members.length ? "warning" : ""),
    tile("Last index", count(reference && lastIndex),
      firstIndex > 1 ? `expired by default before ${count(firstIndex)}` : firstIndex ? "of the newest entry" : null),
    tile("Append rate", count(rate.Entries), "entries per second"),
    tile("Append latency", duration(latency.Mean), latency.p99 ? `mean; p99 ${duration(latency.p99)}` : "mean"),
    tile("Free disk space", bytes(Math.min(...free)), free.length > 1 ? "on the fullest member" : "on this member"),
  ];
}

function backupPanel(hasMetrics) {
  const metric = (name) => cluster.reference?.metrics[`synod_backup_${name}`];
  if (metric("enabled") === undefined) return panel("Backup", null, emptyState("Unknown", hasMetrics ? "No member reports it." : NO_METRICS));
  if (!metric("enabled")) {
    return panel("Backup", null, emptyState("No backup is configured",
      "Set ", element("code", {}, "spec.backup"), " of the PaxosCluster, or pass ", element("code", {}, "--backup URL"), "."));
  }
  const time = (name) => metric(`${name}_timestamp_seconds`) > 0 && timestamp(metric(`${name}_timestamp_seconds`) * 1000).slice(0, 19);
  const state = metric("failing") ? badge("failing", "bad") : metric("verification_failed") ? badge("damaged", "bad") : badge("active", "good");
  const missing = Math.max(0, cluster.lastIndex - metric("last_index"));
  return panel("Backup", state, facts([
    ["Restorable", time("restorable_until") ? `${time("restorable_from") || "The start"} to ${time("restorable_until")}` : "Nothing yet"],
    metric("gaps") > 0 && ["Gaps", `${count(metric("gaps"))} before this range`],
    ["Last index", count(metric("last_index"))],
    ["Lag", `${duration(metric("lag_seconds"))}, ${count(missing)} entries`],
    ["Size", `${bytes(metric("bytes"))} in ${count(metric("objects"))} objects`],
    ["Verified", time("verified") || "Not yet"],
  ]));
}

function eventsPanel() {
  const item = ({ time, text, tone }) => element("li", {}, element("time", {}, clock(time)), element(`span.dot.${tone}`, {}, printable(text)));
  return panel("Events", "since this page was opened", element("ol.events", {}, cluster.events.map(item)));
}
