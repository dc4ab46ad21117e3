// The table of members, with the fault buttons of a dev cluster.

import { actionButton, isDev } from "./actions.js";
import { injectFault } from "./api.js";
import { cluster, refresh } from "./cluster.js";
import { badge, element, meter, panel } from "./dom.js";
import { bytes, count, duration, printable } from "./format.js";
import { list } from "./list.js";
import { perform } from "./outcomes.js";

const COLUMNS = ["Member", "Role", "State", "Last index.number", "Lag.number", "Round trip.number", "Data.number", "Disk"];
/** The label of each fault's button, and what it has done. */
const FAULTS = {
  kill: ["Kill", "Killed"], start: ["Start", "Started"], pause: ["Pause", "Paused"], resume: ["Resume", "Resumed"],
  cut: ["Cut off", "Cut off"], heal: ["Heal", "Healed the links of"],
};

/** A pod is named after its PaxosCluster, and each site of a log has its own. */
const siteOf = (member) => /^(.+)-\d+$/.exec(member.name)?.[1];

export function membersPanel() {
  const { members, reference } = cluster;
  const hasSites = members.every(siteOf) && new Set(members.map(siteOf)).size > 1;
  const columns = hasSites ? COLUMNS.toSpliced(1, 0, "Site") : COLUMNS;
  const isPartial = reference && members.filter((member) => member.source).length === 1 && members.length > 1;
  return panel("Members",
    isDev() ? "Kill the leader to watch a failover" : isPartial && `As ${printable(reference.name)} sees them`,
    list({ name: "members", columns: isDev() ? [...columns, "Faults.actions"] : columns, items: members, row: (member) => row(member, hasSites) }));
}

function row(member, hasSites) {
  const { name, id, role, problem, status, faults } = member;
  const cell = (kind, label, ...content) => element(`td.${kind}`, { "data-label": label }, content);
  const sizes = Object.entries(member.metrics).filter(([series]) => series.startsWith("synod_disk_usage_bytes"));
  const tone = member.isConnecting ? "" : !problem ? "good" : member.isUp ? "warning" : "bad";
  const detail = member.detail || (member.metricsError && `No metrics: ${member.metricsError}`);
  return element(`tr.${member.isUp ? "" : "down"}`, { "data-member": name },
    cell("name", null, element("strong", {}, printable(name)),
      element("span.note.mono", { title: status && `Version ${status.version}, start ${status.incarnation}` }, id)),
    hasSites && cell("site", "Site", printable(siteOf(member))),
    cell("role", "Role", role && role !== "none" ? badge(role, member === cluster.leader ? "accent" : "") : "–"),
    cell("state", "State", element(`span.dot.${tone}`, {}, problem ?? (member.source ? "Healthy" : "Connected")),
      faults?.slow_ms > 0 && element("span.note", {}, `Links delayed by ${faults.slow_ms} ms`),
      detail && element("span.note", {}, printable(detail))),
    cell("number", "Last index", count(member.lastIndex)),
    cell("number", "Lag", count(member.lag),
      Number.isFinite(member.lagMs) && element("span.note", { title: "Time to store what is chosen" }, duration(member.lagMs / 1000))),
    cell("number", "Round trip", duration((member.roundTripMs ?? NaN) / 1000)),
    cell("number", "Data", bytes(sizes.length ? sizes.reduce((sum, [, size]) => sum + size, 0) : null)),
    cell("disk", "Disk", status?.disk?.total_bytes ? diskUsage(status.disk) : "–"),
    isDev() && cell("actions", null, faults && faultButtons(member)));
}

function diskUsage({ free_bytes: free, total_bytes: total, space_level }) {
  const tone = { plenty: "", low: "warning" }[space_level] ?? "bad";
  return [meter(total - free, total, "Disk usage", tone), element("span.note", {}, `${bytes(free)} free of ${bytes(total)}`)];
}

function faultButtons({ source, faults: { process, is_cut: isCut, slow_ms: slow } }) {
  function button(fault, kind, disabled = false) {
    const [text, done] = FAULTS[fault];
    const title = `${text} ${source}`;
    async function inject() {
      await injectFault(source, fault);
      await refresh();
      return { text: `${done} ${source}.`, tone: "good" };
    }
    return actionButton({ subject: source, title, text, kind, disabled, act: () => perform(source, title, inject) });
  }
  const isStopped = process === "stopped";
  return element("div.buttons", {},
    isStopped ? button("start", "primary") : button("kill", "danger"),
    process === "paused" ? button("resume", "primary") : button("pause", "", isStopped),
    isCut || slow > 0 ? button("heal", "primary") : button("cut", ""));
}
