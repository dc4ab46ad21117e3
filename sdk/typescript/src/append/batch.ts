/** Small appends that wait are sent as one request, which costs far more than an entry. */
import type { Deque } from "../deque.js";
import type { SynodError } from "../errors.js";
import type { Completion, Job } from "./job.js";

/** With this many requests in flight, appends that can be batched wait for the next response. */
export const BATCH_THRESHOLD = 8;
/** The limits of a batch, well below those of a request. */
const MAX_ENTRIES = 1_024;
export const MAX_BATCH_BYTES = 256 << 10;
/** A batch has the last deadline of its appends, so none of them may be more milliseconds before that. */
const MAX_DEADLINE_SPREAD = 50;

/**
 * Takes the appends that can join `first` from the head of `waiting`, and returns one job for all. Its entries are appended
 * atomically at consecutive indexes, so each caller gets what it would have got alone.
 */
export function takeBatch(first: Job, waiting: Deque<Job>): Job {
  if (!first.canBatch || !waiting.at(0)?.canBatch) return first;
  const jobs = [first];
  const entries = [...(first.request.entries ?? [])];
  let { size, deadline } = first;
  for (let job = waiting.at(0); job?.canBatch; job = waiting.at(0)) {
    const more = job.request.entries ?? [];
    const isInTime = job.deadline >= first.deadline && job.deadline <= first.deadline + MAX_DEADLINE_SPREAD;
    if (!isInTime || entries.length + more.length > MAX_ENTRIES || size + job.size > MAX_BATCH_BYTES) break;
    waiting.shift();
    jobs.push(job);
    entries.push(...more);
    size += job.size;
    deadline = Math.max(deadline, job.deadline);
  }
  const complete = (completion: Completion): void => completeAll(jobs, completion);
  return { request: { entries }, size, deadline, isCancelled: false, parts: jobs, complete };
}

/**
 * Marks the appends of a rejected batch to be sent alone, and returns whether that may help: the limits of a log can be lower
 * than those of a batch. If the batch has to keep its number, the next rejection is final.
 */
export function splitBatch(job: Job | undefined, error: SynodError): boolean {
  const isTooLarge = error.reason === "ENTRY_TOO_LARGE" || error.reason === "REQUEST_TOO_LARGE";
  if (!isTooLarge || !job?.parts?.[0]?.canBatch) return false;
  for (const part of job.parts) part.canBatch = false;
  return true;
}

function completeAll(jobs: readonly Job[], completion: Completion): void {
  if (!("appended" in completion)) {
    for (const job of jobs) job.complete(completion);
    return;
  }
  let { firstIndex, duplicate } = completion.appended;
  for (const job of jobs) {
    const lastIndex = firstIndex + (job.request.entries?.length ?? 0) - 1;
    job.complete({ appended: { firstIndex, lastIndex, duplicate } });
    firstIndex = lastIndex + 1;
  }
}
