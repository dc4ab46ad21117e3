// Work queues. `name` in the URL selects one, with its jobs in a `state` after the index `after`.

import { queueButton } from "./actions.js";
import { Chart } from "./chart.js";
import { addPoint, cluster, read } from "./cluster.js";
import { badge, element, emptyState, facts, notice, panel, reload, render, table, tile, url } from "./dom.js";
import { compact, count, duration, printable } from "./format.js";
import { jobsPanel } from "./jobs.js";

const JOB_PAGE = 20;
const JOB_PAGE_SECONDS = 10;

export function queues(root) {
  const [list, tiles, settings, jobs] = ["div", "div.tiles", "div", "div"].map((tag) => element(tag));
  const chart = new Chart({ title: "Jobs over time", note: null, format: compact, minimum: 4 });
  const details = element("div.stack", { hidden: true }, tiles, element("div.columns", {}, chart.element, settings), jobs);
  root.append(list, details);
  let [name, state, after, timeline, shownJobs] = [null, null, null, [], null];

  async function poll(signal) {
    // Taken before the reads, so that a button never has a later log's id than the job that it shows.
    const { logId } = cluster;
    const response = await read("queues", {}, signal).catch((error) => error);
    if (signal.aborted) return;
    if (response instanceof Error) return render(list, panel("Queues", null, notice(response.message)));
    name ??= response.queues[0]?.name;
    const queue = response.queues.find((queue) => queue.name === name);
    render(list, listPanel(response.queues, name, logId), name && !queue && notice(`There is no queue "${name}".`, "warning"));
    details.hidden = !queue;
    if (!queue) return;
    const previous = timeline.at(-1);
    const point = { time: Date.now() / 1000, acknowledged: queue.acknowledged, jobs: { Backlog: queue.backlog, Leased: queue.leased, Retrying: queue.retrying } };
    addPoint(timeline, point);
    render(tiles, keyNumbers(queue, previous && Math.max(0, point.acknowledged - previous.acknowledged) / (point.time - previous.time)));
    chart.draw(timeline, "jobs", Object.keys(point.jobs), { seconds: 60 });
    render(settings, settingsPanel(queue));
    // A page of jobs can be large, so it is read again only when the queue has changed, or after a while.
    const counts = JSON.stringify([logId, queue]);
    if (shownJobs?.counts === counts && point.time < shownJobs.time + JOB_PAGE_SECONDS) return;
    const page = await read(`queues/${encodeURIComponent(name)}/jobs`, { state, after, limit: JOB_PAGE }, signal).catch((error) => error);
    if (signal.aborted) return;
    shownJobs = page instanceof Error ? null : { counts, time: point.time };
    render(jobs, jobsPanel(page, { logId, name, state, after }, reload));
  }

  return {
    show(parameters, signal) {
      if (parameters.get("name") !== name) timeline = [];
      [name, state, after, shownJobs] = [parameters.get("name"), parameters.get("state"), parameters.get("after"), null];
      return poll(signal);
    },
    poll,
    // A member counts the backlog of each queue for each request.
    pollMs: 2_000,
    destroy: () => chart.destroy(),
  };
}

const estimate = (queue, field) => `${queue.estimated ? "~" : ""}${count(queue[field])}`;

const oldestAge = ({ oldest_time: time }) => duration(time ? Math.max(0, Date.now() - Date.parse(time)) / 1000 : null);

function listPanel(queues, selected, logId) {
  const row = (queue) => element(`tr.${queue.name === selected ? "selected" : ""}`, {},
    element("td.name", {}, element("a", { href: url("/queues", { name: queue.name }) }, element("strong", {}, printable(queue.name))),
      queue.paused && [" ", badge("paused", "warning")],
      queue.stalled && [" ", badge("stalled", "bad"), element("span.note", {}, printable(queue.stalled))]),
    [estimate(queue, "backlog"), count(queue.leased), count(queue.retrying), estimate(queue, "scheduled")].map((jobs) => element("td.number", {}, jobs)),
    element("td.number", {}, queue.dead_letters ? badge(count(queue.dead_letters), "bad") : "0"),
    element("td.number", {}, oldestAge(queue)),
    element("td.number", {}, queueButton(queue.paused ? "resume" : "pause", { logId, queue: queue.name }, reload)));
  const columns = ["Name", ...["Backlog", "Leased", "Retrying", "Scheduled", "Dead letters", "Oldest job", "Actions"].map((column) => `${column}.number`)];
  return panel("Queues", null, queues.length ? table("queues", columns, queues.map(row))
    : emptyState("There are no queues", "Create one with ", element("code", {}, "synod queue create NAME --type TYPE"),
      ". On a client port, only those that your grant covers are listed."));
}

function keyNumbers(queue, rate) {
  const oldest = queue.oldest_index > 0
    && element("a", { href: url("/entries", { ...filterOf(queue), at: queue.oldest_index, entry: queue.oldest_index }) }, `entry ${count(queue.oldest_index)}`);
  return [
    tile("Backlog", estimate(queue, "backlog"), "unfinished jobs"),
    tile("Leased", count(queue.leased), "running at workers"),
    tile("Retrying", count(queue.retrying), "in backoff, or snoozed"),
    tile("Oldest job", oldestAge(queue), oldest),
    tile("Done", count(queue.acknowledged), rate === undefined ? null : `${compact(rate)} per second`),
    tile("Dead letters", count(queue.dead_letters), `at most ${count(queue.config.max_dead_letters)}`, queue.dead_letters ? "bad" : ""),
  ];
}

/** The parameters of the entries view that select a queue's jobs. */
function filterOf({ config: { query } }) {
  if (query?.items.length > 1) return { query: JSON.stringify(query) };
  return query?.items[0] ?? {};
}

function settingsPanel(queue) {
  const item = ({ types, tags, categories }) => element("div", {},
    types.map((type) => element("span.chip.accent", {}, printable(type))), tags.map((tag) => element("span.chip", {}, printable(tag))),
    categories.map((category) => element("span.chip", {}, printable(`category ${category}`))));
  return panel("Settings", element("a", { href: url("/entries", filterOf(queue)) }, "Show its entries"), facts([
    ["Jobs", queue.config.query?.items.length ? queue.config.query.items.map(item) : "All entries"],
    ["Lease", duration(queue.config.lease_ms / 1000)],
    ["Attempts", count(queue.config.max_attempts)],
    ["Redacted jobs", queue.config.run_redacted ? "run without their payload" : "are cancelled"],
    ["Backoff", `${duration(queue.config.backoff_ms / 1000)} to ${duration(queue.config.max_backoff_ms / 1000)}`],
    ["Groups", queue.config.order_by ? printable(`by ${queue.config.order_by}, ${count(queue.config.max_per_group)} at a time in each`) : "None"],
    queue.config.dead_letter_type && ["A dead job appends", element("span.chip.accent", {}, printable(queue.config.dead_letter_type))],
    ["In flight", `at most ${count(queue.config.max_in_flight)}`],
  ]));
}
