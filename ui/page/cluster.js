// The state of the cluster, derived from the samples of its members, and its timeline since the page was opened.

import { getCluster, getFromMember, postToMember } from "./api.js";

/** The longest range of a chart. */
export const TIMELINE_SECONDS = 900;
const MAX_EVENTS = 50;
/** A fault causes an extra refresh, and a rate over a moment would be noise. */
const MIN_POINT_SECONDS = 0.7;
/** A member whose status has been pending this long counts as not responding. */
const SILENCE_MS = 1_500;
/** The requests that append, as the metrics label them. */
const APPEND_SERIES = /^synod_request_seconds_(sum|count|bucket)\{(?:le="([^"]+)",)?method="(?:Log\.Append|Log\.AppendStream \(one append\)|POST \/v1\/(?:entries|streams\/\{stream\}))"\}$/;

/** @type {Record<string, any>} */
export const cluster = {
  title: "",
  /** The user as whom the page may act, outside a dev cluster. */
  actor: null,
  /** Why the server cannot be asked. */
  error: null,
  members: [],
  leader: null,
  /** The member that entries are read from: the leader, or else the one with the longest log. */
  reference: null,
  logId: null,
  /** Whether the log id has changed since the page was opened. */
  isNewLog: false,
  lastIndex: null,
  /** When the reference member was last known to have current data, in milliseconds since 1970. */
  currentAt: null,
  /** Oldest first: {time, rate, latency, lag, sync}. The time is in seconds; the others are values by series. */
  timeline: [],
  /** Newest first: {time, text, tone, isElection}. */
  events: [],
};

/** Aborted when another member becomes the reference. */
let referenceChange = new AbortController();
/** The state of the cluster at the newest point of the timeline. */
let baseline = { members: [] };
/** The leader and its fencing epoch, when a member last responded. */
let knownLeadership = "none";

/** Reads from the reference member. If that changes meanwhile, it retries there: the old one may never respond. */
export async function read(path, parameters, signal) {
  for (;;) {
    if (!cluster.reference) throw new Error("No member responds.");
    const change = referenceChange.signal;
    try {
      return await getFromMember(cluster.reference.source, path, parameters, AbortSignal.any([signal, change]));
    } catch (error) {
      if (signal.aborted || !change.aborted) throw error;
    }
  }
}

/** Sends a change to the reference member, for the log `logId` only. */
export async function write(logId, path, parameters, body) {
  if (!cluster.reference) throw new Error("No member responds.");
  return postToMember(cluster.reference.source, logId, path, parameters, body);
}

/** Why the data that the page reads may be older than the log's; null if there is no such reason. */
export function staleness() {
  const { reference, leader, members } = cluster;
  if (!reference) return members.some((member) => member.isConnecting) ? null : "No member responds.";
  if (isCutOff(reference)) return `This page reads from ${reference.name}, which is cut off from a quorum of the members.`;
  if (!leader || reference.status.unreachable_leader) return `This page reads from ${reference.name}, which reaches no leader.`;
  if (reference.status.behind || !reference.status.ready) return `This page reads from ${reference.name}, which has not caught up.`;
  return null;
}

export const isCurrent = () => Boolean(cluster.reference) && !staleness();

/** Returns [text, tone] for the whole cluster. */
export function health() {
  if (cluster.error) return ["Disconnected", "bad"];
  if (cluster.members.some((member) => member.isConnecting) && !cluster.leader) return ["Connecting", ""];
  if (!cluster.reference) return ["Unreachable", "bad"];
  if (seemsCutOff(cluster.reference)) return ["Cut off", "bad"];
  if (!cluster.leader) return ["No leader", "bad"];
  return cluster.members.some((member) => member.problem) ? ["Degraded", "warning"] : ["Healthy", "good"];
}

/** Requests new samples, and updates `cluster`. */
export async function refresh() {
  let report;
  try {
    report = await getCluster();
  } catch (error) {
    cluster.error = error;
    return;
  }
  const previous = { ...cluster };
  const members = report.members.map(sampledMember);
  const responding = members.filter((member) => member.isUp && member.status.cluster_id);
  // A leader that was cut off may not know yet that it was replaced.
  const epoch = Math.max(...responding.map((member) => member.status.fencing_epoch));
  const leads = (member) => member.role === "leader" && member.status.fencing_epoch === epoch && !isCutOff(member);
  const reference = responding.find(leads) ?? responding.toSorted((a, b) => isCutOff(a) - isCutOff(b) || b.lastIndex - a.lastIndex)[0] ?? null;
  // Members without a source: all others for `synod ui`, and on Kubernetes those that have no pod.
  members.push(...peersOf(reference).filter((peer) => !members.some(({ name }) => name === peer.name)));
  members.sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
  const leader = responding.find(leads) ?? members.find((member) => !member.source && member.role === "leader") ?? null;
  const logId = reference?.status.cluster_id ?? previous.logId;
  const indexes = responding.filter((member) => member.status.cluster_id === logId).map((member) => member.lastIndex);
  const lastIndex = Math.max(...indexes, logId === previous.logId ? previous.lastIndex : 0);
  Object.assign(cluster, { title: report.title, actor: report.actor, error: null, members, leader, reference, logId, lastIndex });
  for (const member of members.filter((member) => member.status?.cluster_id)) {
    // Without the leader's last index, a member would only be compared with itself.
    member.lag = !leader?.source ? null : Math.max(0, lastIndex - member.lastIndex);
    member.problem ??= replicationProblem(member);
    if (isLinkBroken(member)) member.detail = `${member.name} cannot reach the leader ${nameOf(member.status.unreachable_leader, member.status)}`;
  }
  for (const member of members) {
    const peer = reference?.status.peers.find((peer) => peer.member === member.id);
    member.roundTripMs = peer?.round_trip_ms;
    member.lagMs = peer?.lag_ms;
  }
  if (reference?.source !== previous.reference?.source) {
    referenceChange.abort();
    referenceChange = new AbortController();
  }
  if (isCurrent()) cluster.currentAt = Date.now();
  recordEvents(previous);
  if (Date.now() / 1000 - (cluster.timeline.at(-1)?.time ?? 0) >= MIN_POINT_SECONDS) {
    recordPoint(baseline);
    baseline = { ...cluster };
  }
}

/** A member that the server connects to. Its `status` is the last one, even if it no longer responds. */
function sampledMember({ name, status, faults, error, metrics, ...sample }) {
  const isSilent = sample.pending_ms >= SILENCE_MS;
  const isUp = Boolean(status) && !error && !isSilent && (faults?.process ?? "running") === "running";
  const isConnecting = !status && !error;
  const problem = { stopped: "Killed", paused: "Paused" }[faults?.process]
    ?? (error ? "Unreachable" : isConnecting ? "Connecting" : isSilent ? "Not responding" : ownProblem(status));
  return {
    source: name, name: status?.name || name, id: status?.member, status, faults, isUp, isConnecting, problem,
    detail: faults && faults.process !== "running" ? null : error ?? status?.reason,
    role: isUp ? status.role : null,
    lastIndex: status?.last_index,
    sampleTime: sample.time_ms / 1000,
    hasMetrics: sample.has_metrics,
    command: sample.command,
    metrics: isUp ? metrics : {},
    metricsError: isUp ? sample.metrics_error : null,
  };
}

function ownProblem({ state, ready, disk }) {
  if (state !== "active") return state[0].toUpperCase() + state.slice(1);
  if (disk?.stalled) return "Disk hangs";
  if (disk?.space_level === "full" || disk?.space_level === "spent") return "Disk full";
  return ready ? null : "Not ready";
}

/** Whether a member cannot reach the leader. If the page cannot either, the leader has failed, and not the link. */
function isLinkBroken({ isUp, status: { unreachable_leader: leader } }) {
  return isUp && Boolean(leader) && !cluster.members.some((other) => other.id === leader && other.source && !other.isUp);
}

/** Whether a member's own links reach too few voters for a quorum. It then learns of no change, whatever role it claims. */
function isCutOff({ status }) {
  const voters = status.configuration?.members.filter(({ voter }) => voter) ?? [];
  const isReached = ({ member }) => member === status.member || status.peers.some((peer) => peer.member === member && peer.connected);
  return voters.length > 0 && voters.filter(isReached).length <= voters.length / 2;
}

/** Whether the page blames a member's links. If it sees that the others are down, they have failed, and not the links. */
const seemsCutOff = (member) => isCutOff(member) && !cluster.members.some((other) => other.source && !other.isUp);

function replicationProblem(member) {
  if (member.faults?.is_cut || seemsCutOff(member)) return "Cut off";
  if (isCutOff(member)) return "No quorum";
  if (isLinkBroken(member)) return "No link to the leader";
  const peer = cluster.leader?.status?.peers.find((peer) => peer.member === member.id);
  if (peer && !peer.connected) return "Disconnected";
  if (member.status.behind) return "Behind";
  return cluster.leader ? null : "No leader";
}

/** The other members, as one member sees them. */
function peersOf(member) {
  if (!member) return [];
  const { status } = member;
  return (status.configuration?.members ?? []).filter((other) => other.member !== status.member).map(({ member: id, voter }) => {
    const { connected = false, lag_entries: lag } = status.peers.find((peer) => peer.member === id) ?? {};
    return {
      name: nameOf(id, status), id, isUp: connected, metrics: {}, lag,
      problem: connected ? null : "Disconnected",
      role: !connected ? null : id === status.leader ? "leader" : voter ? "follower" : "learner",
    };
  });
}

const nameOf = (id, { configuration }) => configuration?.members.find(({ member }) => member === id)?.name || id;

/** Whether a member has run since the last sample with a leader. One that has just started knows no leader even if there is one. */
function hasLostLeader(previous) {
  const wasRunning = ({ name, status, isUp }) =>
    isUp && status && previous.members.some((before) => before.name === name && before.status?.incarnation === status.incarnation);
  return Boolean(previous.leader) && cluster.members.some(wasRunning);
}

function recordEvents(previous) {
  const add = (text, tone, isElection = false) => cluster.events.unshift({ time: Date.now(), text, tone, isElection });
  if (previous.logId && previous.logId !== cluster.logId) {
    cluster.isNewLog = true;
    add("The log was restored or created again", "warning");
  }
  for (const member of cluster.members) {
    const before = previous.members.find(({ name }) => name === member.name);
    if (!before || before.isConnecting || before.problem === member.problem) continue;
    // An election has its own events, and is no fault of each member.
    if ([before.problem, member.problem].every((problem) => !problem || problem === "No leader")) continue;
    if (member.problem) add(`${member.name}: ${member.problem.toLowerCase()}`, "bad");
    else add(`${member.name} is healthy again`, "good");
  }
  // While no member responds, the leader is unknown: it may not have changed.
  const leadership = cluster.leader ? `${cluster.leader.id} ${cluster.reference.status.fencing_epoch}` : "none";
  const isKnown = cluster.leader || (cluster.reference && hasLostLeader(previous) && !seemsCutOff(cluster.reference));
  if (cluster.reference && isKnown && leadership !== knownLeadership) {
    knownLeadership = leadership;
    if (!cluster.leader) add("There is no leader", "warning");
    else if (!cluster.events.length) add(`${cluster.leader.name} is the leader`, "accent");
    else add(`${cluster.leader.name} became the leader`, "accent", true);
  }
  cluster.events.length = Math.min(cluster.events.length, MAX_EVENTS);
}

function recordPoint(previous) {
  const point = { time: Date.now() / 1000, rate: {}, latency: {}, lag: {}, sync: {} };
  if (cluster.reference && !seemsCutOff(cluster.reference) && previous.reference && cluster.logId === previous.logId) {
    const seconds = cluster.reference.sampleTime - previous.reference.sampleTime;
    // Without a new sample the rate is unknown, not zero.
    point.rate = seconds > 0 ? { Entries: (cluster.lastIndex - previous.lastIndex) / seconds } : cluster.timeline.at(-1).rate;
  }
  const appends = { sum: 0, count: 0, buckets: new Map() };
  for (const member of cluster.members) {
    const before = previous.members.find(({ name }) => name === member.name);
    point.lag[member.name] = member.lag;
    // Counters begin at 0 with each start.
    if (!before?.metrics.synod_commit_seconds_count || before.status.incarnation !== member.status?.incarnation) continue;
    const increase = (series) => member.metrics[series] - (before.metrics[series] ?? 0);
    point.sync[member.name] = increase("synod_commit_seconds_sum") / increase("synod_commit_seconds_count");
    for (const series of Object.keys(member.metrics)) {
      const [, part, bound] = APPEND_SERIES.exec(series) ?? [];
      if (part === "bucket") appends.buckets.set(bound, (appends.buckets.get(bound) ?? 0) + increase(series));
      else if (part) appends[part] += increase(series);
    }
  }
  if (appends.count > 0) point.latency = { Mean: appends.sum / appends.count, p99: quantile(0.99, appends) };
  addPoint(cluster.timeline, point);
}

/** Appends to a timeline, and drops what no chart shows any more. */
export function addPoint(timeline, point) {
  timeline.push(point);
  while (timeline[0].time < point.time - TIMELINE_SECONDS) timeline.shift();
}

/** Interpolates within the cumulative buckets of a histogram, as Prometheus does. */
function quantile(fraction, { count, buckets }) {
  const bounds = [...buckets].map(([bound, total]) => [Number(bound), total]).filter(([bound]) => Number.isFinite(bound));
  let [lower, below] = [0, 0];
  for (const [upper, total] of bounds.sort(([a], [b]) => a - b)) {
    if (total >= fraction * count) return lower + ((upper - lower) * (fraction * count - below)) / (total - below);
    [lower, below] = [upper, total];
  }
  return lower;
}
