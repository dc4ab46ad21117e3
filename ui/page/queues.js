// Work queues: their list, or with `name` in the URL one of them, with its jobs in a `state` after the index `after`.

import { Chart } from "./chart.js";
import { addPoint, read } from "./cluster.js";
import { badge, chip, element, emptyState, notice, panel, queryUrl, tabs, tile, url } from "./dom.js";
import { compact, count, duration, printable } from "./format.js";
import { deadLetterButtons, pauseButton, queuePath } from "./job-actions.js";
import { JOB_STATES, JobList } from "./jobs.js";
import { filterField, isNarrowed, list, pager, readPage, slicePage } from "./list.js";
import { loaded, usePoll } from "./polling.js";
import { QueueSettings } from "./queue-settings.js";

const JOB_PAGE = 20;
/** A member counts the backlog of each queue for each request. */
const POLL_MS = 2_000;
const OTHER_FAILING_QUEUES = 5;
const COLUMNS = ["Name", ...["Backlog", "Leased", "Retrying", "Scheduled", "Dead letters", "Oldest job"].map((column) => `${column}.number`), "Actions.actions"];

/** `failing` are the queues that have dead letters. */
export function Queues({ parameters, failing }) {
  const name = parameters.get("name");
  return name ? element(Queue, { key: name, name, parameters, failing }) : element(QueueList, { parameters });
}

const estimate = (queue, field) => `${queue.estimated ? "~" : ""}${count(queue[field])}`;

const oldestAge = ({ oldest_time: time }) => duration(time ? Math.max(0, Date.now() - Date.parse(time)) / 1000 : null);

const stateBadges = (queue) => [queue.paused && [" ", badge("paused", "warning")], queue.stalled && [" ", badge("stalled", "bad")]];

function QueueList({ parameters }) {
  const polled = usePoll([], POLL_MS, (signal) => read("v1/queues", {}, signal));
  const { items, next } = slicePage(polled.data?.queues ?? [], parameters);
  const empty = isNarrowed(parameters) ? emptyState("No queue matches")
    : emptyState("There are no queues", "Create one with ", element("code", {}, "synod queue create NAME --type TYPE"),
      ". On a client port, only those that your grant covers are listed.");
  return panel("Queues", [filterField("Name contains", parameters), pager(next)],
    loaded(polled, () => list({ name: "queues", columns: COLUMNS, items, row: (queue) => queueRow(queue, polled.logId), empty })));
}

function queueRow(queue, logId) {
  const { name } = queue;
  return element("tr", { "data-queue": name },
    element("td.name", {}, element("a", { href: url("/queues", { name }) }, element("strong", {}, printable(name))), stateBadges(queue),
      queue.stalled && element("span.note", {}, printable(queue.stalled))),
    [estimate(queue, "backlog"), count(queue.leased), count(queue.retrying), estimate(queue, "scheduled")].map((jobs) => element("td.number", {}, jobs)),
    element("td.number", {}, queue.dead_letters ? element("a.badge.bad", { href: url("/queues", { name, state: "dead" }) }, count(queue.dead_letters)) : "0"),
    element("td.number", {}, oldestAge(queue)),
    element("td.actions", {}, element("div.buttons", {}, pauseButton({ logId, queue: name }, queue.paused))));
}

/** Returns the queue, and the `timeline` of its numbers since the view was opened. */
async function readQueue(name, signal, { timeline = [] } = {}) {
  const { queue } = await read(queuePath(name), {}, signal);
  addPoint(timeline, { time: Date.now() / 1000, acknowledged: queue.acknowledged, jobs: { Backlog: queue.backlog, Leased: queue.leased, Retrying: queue.retrying } });
  return { queue, timeline };
}

function readJobs(name, state, after, signal) {
  return readPage({ after, size: JOB_PAGE, cursorOf: (job) => job.entry.index }, async (after, limit) => {
    const { jobs, next } = await read(`${queuePath(name)}/jobs`, { state, after, limit }, signal);
    return { items: jobs, next };
  });
}

function Queue({ name, parameters, failing }) {
  const [state, after] = [parameters.get("state"), parameters.get("after")];
  const status = usePoll([name], POLL_MS, (signal, previous) => readQueue(name, signal, previous));
  const page = usePoll([name, state, after], POLL_MS, (signal) => readJobs(name, state, after, signal));
  const { queue } = status.data ?? {};
  const title = [element("a", { href: "/queues" }, "Queues"), " / ", printable(name), queue && stateBadges(queue)];
  if (status.error?.status === 404) return panel(title, null, notice(`There is no queue "${name}".`, "warning"));
  const target = { logId: page.logId, queue: name };
  const indexes = page.data?.items.map((job) => job.entry.index) ?? [];
  const empty = emptyState(`There are no ${state ?? "unfinished"} jobs${after || page.data?.next ? " on this page" : ""}`);
  return [
    panel(title, [stateTabs(name, state, queue), queue && pauseButton({ logId: status.logId, queue: name }, queue.paused)],
      queue?.stalled && notice(queue.stalled, "warning"),
      state === "dead" && otherFailingQueues(failing.filter((other) => other.name !== name)),
      element("div.list-bar", {},
        state === "dead" && queue?.dead_letters > 0 && indexes.length > 0 && deadLetterButtons(target, indexes, queue.dead_letters),
        pager(page.data?.next)),
      loaded(page, ({ items }) => element(JobList, { jobs: items, target, empty }))),
    loaded(status, queueDetails),
  ];
}

function stateTabs(name, current, queue) {
  const counts = queue && { scheduled: estimate(queue, "scheduled"), leased: count(queue.leased), retrying: count(queue.retrying), dead: count(queue.dead_letters) };
  const tab = (state) => ({
    label: [state ?? "all", counts?.[state] && element("b", {}, ` ${counts[state]}`)],
    href: url("/queues", { name, state }),
    isCurrent: state === current,
  });
  return element("div.states", {}, tabs([null, ...JOB_STATES].map(tab)));
}

function otherFailingQueues(queues) {
  const link = ({ name, dead_letters: letters }) => chip(`${name}: ${count(letters)}`, "bad", url("/queues", { name, state: "dead" }));
  return queues.length > 0 && element("p.note.others", {}, "Dead letters in other queues: ", queues.slice(0, OTHER_FAILING_QUEUES).map(link),
    queues.length > OTHER_FAILING_QUEUES && element("a", { href: "/queues" }, `and in ${count(queues.length - OTHER_FAILING_QUEUES)} more`));
}

function queueDetails({ queue, timeline }) {
  const chart = { title: "Jobs over time", format: compact, minimum: 4, points: timeline, field: "jobs", names: Object.keys(timeline[0].jobs) };
  return element("div.stack", {},
    element("div.tiles", {}, keyNumbers(queue, timeline)),
    element("div.columns", {}, element(QueueSettings, { config: queue.config }), element(Chart, chart)));
}

function keyNumbers(queue, timeline) {
  const [previous, newest] = timeline.slice(-2);
  const rate = newest && Math.max(0, newest.acknowledged - previous.acknowledged) / (newest.time - previous.time);
  const { oldest_index: index, config } = queue;
  return [
    tile("Backlog", estimate(queue, "backlog"), "unfinished jobs"),
    tile("Leased", count(queue.leased), "running at workers"),
    tile("Retrying", count(queue.retrying), "in backoff, or snoozed"),
    tile("Oldest job", oldestAge(queue), index > 0 && element("a", { href: queryUrl(config.query, { at: index, entry: index }) }, `entry ${count(index)}`)),
    tile("Done", count(queue.acknowledged), newest && `${compact(rate)} per second`),
    tile("Dead letters", count(queue.dead_letters), `at most ${count(config.max_dead_letters)}`, queue.dead_letters ? "bad" : ""),
  ];
}
