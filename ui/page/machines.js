// Replicated state machines and their replicas.

import { read } from "./cluster.js";
import { badge, chip, element, emptyState, facts, notice, panel, queryChips, queryUrl } from "./dom.js";
import { bytes, count, duration, printable } from "./format.js";
import { list } from "./list.js";
import { loaded, usePoll } from "./polling.js";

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

const POLL_MS = 2_000;
const COLUMNS = ["Pod", "Release", "Lag.number", "State", "Reason"];

export function Machines() {
  return loaded(usePoll([], POLL_MS, (signal) => read("v1/machines", {}, signal)), machinePanels);
}

/** @param {{ machines: Machine[], unchecked?: string }} response */
function machinePanels({ machines, unchecked }) {
  const none = emptyState("There are no state machines",
    "An application registers one when it starts a replica. On a client port, only those that your grant covers are listed.");
  return element("div.stack", {},
    (unchecked || !machines.length) && panel("Machines", null, unchecked ? notice(unchecked, "warning") : none),
    machines.map(machinePanel));
}

/** @param {Machine} machine */
function machinePanel(machine) {
  const replicas = machine.replicas.toSorted((a, b) => STATES.indexOf(a.state ?? "") - STATES.indexOf(b.state ?? ""));
  return panel(printable(machine.name), element("a", { href: queryUrl(machine.query) }, "Show its commands"),
    facts([
      ["Commands", queryChips(machine.query)],
      ["Deletions and erasures", tombstones(machine)],
      ["Checkpoint", checkpoint(machine)],
      machine.blocked_releases.length > 0 && ["Blocked releases", machine.blocked_releases.map((release) => chip(release))],
    ]),
    list({
      name: "replicas", columns: COLUMNS, items: replicas, row: replicaRow,
      // A pod may run several replicas, and the rows have no buttons.
      identify: (replica) => replicas.indexOf(replica),
      empty: emptyState("No replica runs", "Retention keeps the entries after the machine's newest checkpoint."),
    }));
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
