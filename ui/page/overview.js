// The overview: key numbers, members, charts, the backup and events.

import { Chart } from "./chart.js";
import { TIMELINE_SECONDS, cluster, staleness } from "./cluster.js";
import { badge, element, emptyState, facts, panel, tabs, tile, time, url } from "./dom.js";
import { bytes, compact, count, duration, printable } from "./format.js";
import { membersPanel } from "./members.js";

const RANGES = new Map([["1m", 60], ["5m", 300], ["15m", TIMELINE_SECONDS]]);
const NO_METRICS = "This needs the member's metrics: pass its health port to synod ui as --metrics.";

export function Overview({ parameters }) {
  const range = RANGES.has(parameters.get("range")) ? parameters.get("range") : "1m";
  const marks = cluster.events.filter((event) => event.isElection).map((event) => event.time / 1000);
  const names = cluster.members.filter((member) => member.source).map((member) => member.name);
  const hasMetrics = cluster.members.some((member) => member.hasMetrics);
  const chart = (properties) => element(Chart, { points: cluster.timeline, seconds: RANGES.get(range), marks, ...properties });
  return [
    element("div.tiles", {}, keyNumbers()),
    membersPanel(),
    element("div.section-head", {},
      element("span.note", {}, "Sampled each second while this page is open. A dashed line is a new leader."),
      tabs([...RANGES.keys()].map((name) => ({ label: name, href: url("/", { range: name }), isCurrent: name === range })))),
    element("div.columns", {},
      chart({ title: "Append rate", note: "entries per second", field: "rate", names: ["Entries"], format: compact, minimum: 4, isFilled: true }),
      // One election would flatten a linear chart.
      chart({
        title: "Append latency", note: "p99 is estimated from a histogram", field: "latency", names: ["Mean", "p99"], format: duration,
        minimum: 0.01, isLogarithmic: true, message: hasMetrics ? "No appends" : NO_METRICS,
      }),
      chart({ title: "Replication lag", note: "entries behind the newest", field: "lag", names, format: compact, minimum: 4, message: "The lag is not known." }),
      chart({ title: "Disk write latency", note: "mean, with fsync", field: "sync", names, format: duration, minimum: 0.001, message: hasMetrics ? "No writes" : NO_METRICS })),
    element("div.columns", {}, backupPanel(hasMetrics), eventsPanel()),
  ];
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
      : reference ? tile("Leader", "None", `that ${printable(reference.name)} reaches`, "bad") : tile("Leader", "Unknown", "no member responds", "bad"),
    tile("Healthy members", `${healthy} of ${members.length}`, voters ? `a quorum is ${Math.floor(voters / 2) + 1}` : null,
      healthy < members.length ? "warning" : ""),
    tile("Last index", count(reference && lastIndex),
      staleness() ? "may be old" : firstIndex > 1 ? `expired by default before ${count(firstIndex)}` : firstIndex ? "of the newest entry" : null),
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
  const timeOf = (name) => metric(`${name}_timestamp_seconds`) > 0 && time(metric(`${name}_timestamp_seconds`) * 1000);
  const state = metric("failing") ? badge("failing", "bad") : metric("verification_failed") ? badge("damaged", "bad") : badge("active", "good");
  const missing = Math.max(0, cluster.lastIndex - metric("last_index"));
  return panel("Backup", state, facts([
    ["Restorable", timeOf("restorable_until") ? [timeOf("restorable_from") || "The start", " to ", timeOf("restorable_until")] : "Nothing yet"],
    metric("gaps") > 0 && ["Gaps", `${count(metric("gaps"))} before this range`],
    ["Last index", count(metric("last_index"))],
    ["Lag", `${duration(metric("lag_seconds"))}, ${count(missing)} entries`],
    ["Size", `${bytes(metric("bytes"))} in ${count(metric("objects"))} objects`],
    ["Verified", timeOf("verified") || "Not yet"],
  ]));
}

function eventsPanel() {
  const item = (event) => element("li", {}, time(event.time), element(`span.dot.${event.tone}`, {}, printable(event.text)));
  return panel("Events", "since this page was opened", element("ol.events", {}, cluster.events.map(item)));
}
