// The table of members, with the fault buttons of a dev cluster.

import { isDev } from "./actions.js";
import { injectFault } from "./api.js";
import { cluster } from "./cluster.js";
import { badge, element, meter, notice, panel, table } from "./dom.js";
import { bytes, count, duration, printable } from "./format.js";

let faultError = null;

/** `onFault` is called when a fault was injected, or has failed. */
export function membersPanel(onFault) {
  const columns = ["Member", "Role", "State", "Last index.number", "Lag.number", "Round trip.number", "Data.number", "Disk"];
  const rows = cluster.members.map((member) => row(member, isDev() && faultButtons(member, onFault)));
  const isPartial = cluster.members.filter((member) => member.source).length === 1 && cluster.members.length > 1;
  return panel("Members",
    isDev() ? "Kill the leader to watch a failover" : isPartial && `As ${printable(cluster.reference.name)} sees them`,
    table("members", isDev() ? [...columns, "Faults.actions"] : columns, rows),
    faultError && notice(faultError));
}

function row(member, buttons) {
  const { name, id, role, problem, status, faults } = member;
  const cell = (kind, label, ...content) => element(`td.${kind}`, { "data-label": label }, content);
  const sizes = Object.entries(member.metrics).filter(([series]) => series.startsWith("synod_disk_usage_bytes"));
  const tone = member.isConnecting ? "" : !problem ? "good" : member.isUp ? "warning" : "bad";
  const detail = member.detail || (member.metricsError && `No metrics: ${member.metricsError}`);
  return element(`tr.${member.isUp ? "" : "down"}`, { "data-member": name },
    cell("name", null, element("strong", {}, printable(name)),
      element("span.note.mono", { title: status && `Version ${status.version}, start ${status.incarnation}` }, id)),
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
    buttons && cell("actions", null, buttons));
}

function diskUsage({ free_bytes: free, total_bytes: total, space_level }) {
  const tone = { plenty: "", low: "warning" }[space_level] ?? "bad";
  return [meter(total - free, total, "Disk usage", tone), element("span.note", {}, `${bytes(free)} free of ${bytes(total)}`)];
}

function faultButtons({ source, faults: { process, is_cut: isCut, slow_ms: slow } }, onFault) {
  const button = (fault, label, kind, disabled = false) => {
    const onclick = async () => {
      faultError = await injectFault(source, fault).then(() => null, (error) => error.message);
      onFault();
    };
    return element(`button.${kind}`, { onclick, disabled, "aria-label": `${label} ${source}` }, label);
  };
  const isStopped = process === "stopped";
  return element("div.buttons", {},
    isStopped ? button("start", "Start", "primary") : button("kill", "Kill", "danger"),
    process === "paused" ? button("resume", "Resume", "primary") : button("pause", "Pause", "", isStopped),
    isCut || slow > 0 ? button("heal", "Heal", "primary") : button("cut", "Cut off", ""));
}
