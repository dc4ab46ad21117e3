// Replicated state machines and their replicas.

import { read } from "./cluster.js";
import { badge, element, emptyState, facts, notice, panel, render, table, url } from "./dom.js";
import { bytes, count, duration, printable } from "./format.js";

/**
 * @typedef {{ types: string[], tags: string[], categories: string[] }} QueryItem
 * @typedef {{ pod: string, release: string, state?: string, lag: number, reason: string }} Replica
 * @typedef {object} Machine
 * @property {string} name
 * @property {{ items: QueryItem[] }} [query]
 * @property {string[]} tombstones
 * @property {boolean} all_tombstones
 * @property {{ index: number, length: number }} [checkpoint]
 * @property {string} [checkpoint_time]
 * @property {number} valid_through
 * @property {Replica[]} replicas
 * @property {string[]} blocked_releases
 */

/** The tone of each state, the worst state first. */
const TONES = new Map([["stopped", "bad"], ["differs", "warning"], ["unverified", ""], ["agreed", "good"]]);
const STATES = [...TONES.keys()];

/** @param {HTMLElement} root */
export function machines(root) {
  /** @param {AbortSignal} signal */
  async function poll(signal) {
    const response = await read("machines", {}, signal).catch((error) => error);
    if (signal.aborted) return;
    if (response instanceof Error) return render(root, panel("Machines", null, notice(response.message)));
    if (response.unchecked) return render(root, panel("Machines", null, notice(response.unchecked, "warning")), response.machines.map(machinePanel));
    if (response.machines.length) return render(root, response.machines.map(machinePanel));
    render(root, panel("Machines", null, emptyState("There are no state machines",
      "An application registers one when it starts a replica. On a client port, only those that your grant covers are listed.")));
  }

  return { show: (/** @type {URLSearchParams} */ _, /** @type {AbortSignal} */ signal) => poll(signal), poll, pollMs: 2_000 };
}

/** @param {Machine} machine */
function machinePanel(machine) {
  const items = machine.query?.items ?? [];
  const filter = items.length > 1 ? { query: JSON.stringify(machine.query) } : items[0];
  const replicas = machine.replicas.toSorted((a, b) => STATES.indexOf(a.state ?? "") - STATES.indexOf(b.state ?? ""));
  return panel(printable(machine.name), element("a", { href: url("/entries", filter) }, "Show its commands"),
    facts([
      ["Commands", items.length ? items.map(queryItem) : "All entries"],
      ["Deletions and erasures", tombstones(machine)],
      ["Checkpoint", checkpoint(machine)],
      machine.blocked_releases.length > 0 && ["Blocked releases", machine.blocked_releases.map((release) => chip(release))],
    ]),
    replicas.length
      ? table("replicas", ["Pod", "Release", "Lag.number", "State", "Reason"], replicas.map(replicaRow))
      : emptyState("No replica runs", "Retention keeps the entries after the machine's newest checkpoint."));
}

/**
 * @param {string} text
 * @param {string} tone
 */
const chip = (text, tone = "") => element(`span.chip.${tone}`, {}, printable(text));

/** @param {QueryItem} item */
function queryItem({ types, tags, categories }) {
  return element("div", {},
    types.map((type) => chip(type, "accent")), tags.map((tag) => chip(tag)), categories.map((category) => chip(`category ${category}`)));
}

/** @param {Machine} machine */
function tombstones({ tombstones: categories, all_tombstones: hasAll }) {
  if (hasAll) return "Of all categories";
  return categories.length ? categories.map((category) => chip(category || "tags without a category")) : "None";
}

/** @param {Machine} machine */
function checkpoint({ checkpoint: newest, checkpoint_time: time, valid_through: validThrough }) {
  if (!newest) return "None";
  const parts = [`Index ${count(newest.index)}`, bytes(newest.length)];
  if (time) parts.push(`${duration(Math.max(1, Math.round((Date.now() - Date.parse(time)) / 1000)))} old`);
  if (validThrough > newest.index) parts.push(`valid through index ${count(validThrough)}`);
  return parts.join(", ");
}

/** @param {Replica} replica */
function replicaRow({ pod, release, lag, state = "unverified", reason }) {
  return element("tr", {},
    element("td.name", {}, element("strong", {}, printable(pod))),
    element("td.name.mono", {}, printable(release)),
    element("td.number", {}, count(lag)),
    element("td", {}, badge(state, TONES.get(state))),
    element("td.reason", {}, printable(reason)));
}
