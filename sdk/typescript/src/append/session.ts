/**
 * The appends of a session: each gets a sequence number, is retained until the log has decided it, and is retried in order.
 *
 *     waiting --number, send--> in flight --decided--> settled --all before it too--> removed
 *                     ^            |  (a transient rejection, or an unknown outcome)
 *                     +-- queued <-+
 *
 * Invariants:
 * - A sequence number that may have been sent with some content is never given to another append. Only the last number can be
 *   released, and only if it was never sent, or every attempt was certainly not appended.
 * - After a failure nothing is sent until every attempt in flight has its response. Then all are sent again, in order.
 * - A caller gets its outcome at its deadline, but a number below others must still be used. A filler does that: a request that
 *   the log always rejects, because no log has the index of its condition. If the original was appended after all, the filler is
 *   rejected as a reuse of the number, which serves as well.
 * - When the session has expired, an append that may have been appended in it ends as unknown. It never enters a new session;
 *   the others do, in order.
 *
 * This module has no I/O and no clock: the AppendStream drives it.
 */

import { Deque } from "../deque.js";
import { isRetryable, type SynodError, transportError } from "../errors.js";
import type { AppendRequest, Uint64 } from "../wire/messages.js";
import {
  type Attempt,
  type Completion,
  classify,
  failure,
  GRACE,
  type Job,
  lastCause,
  noResponseError,
  notSentError,
} from "./job.js";

/** The number of unacknowledged sequence numbers whose results the log remembers. */
const WINDOW = 4_096;
/** Bytes in flight of one client; the member accepts 64 MiB from all its clients. */
const MAX_IN_FLIGHT_BYTES = 32 << 20;
/** Its condition is after the index 2^64 - 1, so the log rejects it when it is applied. */
const FILLER: AppendRequest = { entries: [{}], conditions: [{ failIf: {}, after: { low: -1, high: -1, unsigned: true } }] };
const FILLER_TIMEOUT = 5_000;

/** A sequence number in use. */
interface Slot {
  /** Undefined for a filler. */
  job: Job | undefined;
  stage: "queued" | "in flight" | "settled";
  /** Some attempt with this number may have been appended, or may still be. */
  mayBeAppended: boolean;
  /** All numbers up to this one were settled when its last attempt was sent. */
  acknowledged: number;
}

/** A request to send, and when the member should give it up. */
export interface Outgoing {
  sequence: number;
  request: AppendRequest;
  deadline: number;
  size: number;
}

/** What follows a response: continue, or pause before the retries, at least for the member's hint. */
export type Next = { pause: false } | { pause: true; hint: number | undefined };

const CONTINUE: Next = { pause: false };

export class Session {
  /** Undefined until the session is open, and after it has expired. */
  id: Uint64 | undefined;
  /** No deadline is earlier. */
  nextDeadline = Infinity;
  readonly #slots = new Deque<Slot>();
  /** Jobs without a sequence number. */
  readonly #waiting = new Deque<Job>();
  /** The sequence number of the first slot. */
  #first = 1;
  /** No slot below this number has to be sent. */
  #sendFrom = 1;
  #bytes = 0;
  #inFlight = 0;
  /** An attempt failed: the responses to all attempts in flight are awaited. */
  #isDraining = false;
  /** A response said that the session no longer exists. */
  #isExpired = false;
  #lastError: SynodError | undefined;

  /** Whether a stream is needed. */
  get hasWork(): boolean {
    return this.#waiting.length > 0 || this.#slots.length > 0;
  }

  /** Whether OpenSession is needed before anything can be sent. */
  get needsOpening(): boolean {
    return this.id === undefined && this.#waiting.length > 0;
  }

  push(job: Job): void {
    this.nextDeadline = Math.min(this.nextDeadline, job.deadline);
    this.#waiting.push(job);
  }

  onOpen(id: Uint64): void {
    this.id = id;
    this.#first = 1;
    this.#sendFrom = 1;
  }

  onOpenError(error: SynodError, willRetry: boolean): void {
    if (!willRetry) for (const job of this.#waiting.drain()) job.complete(failure(error, false));
    this.#lastError = lastCause(error, this.#lastError);
  }

  /** The oldest request that can be sent now. It is in flight until `onResponse` or `onDisconnect`. */
  take(now: number): Outgoing | undefined {
    if (this.id === undefined || this.#isDraining) return undefined;
    let position = this.#nextQueued();
    if (position === undefined) {
      const job = this.#slots.length < WINDOW ? this.#nextWaiting() : undefined;
      if (!job) return undefined;
      this.#slots.push({ job, stage: "queued", mayBeAppended: false, acknowledged: 0 });
      position = this.#slots.length - 1;
    }
    const slot = this.#slots.at(position) as Slot;
    const sequence = this.#first + position;
    slot.stage = "in flight";
    slot.acknowledged = this.#first - 1;
    this.#sendFrom = sequence + 1;
    this.#inFlight += 1;
    const session = { session: this.id, sequence, acknowledged: slot.acknowledged };
    const { request, deadline, size } = slot.job ?? { request: FILLER, deadline: now + FILLER_TIMEOUT, size: 64 };
    return { sequence, request: { session, ...request }, deadline, size };
  }

  /** The position of the first slot to send again. A cancelled job becomes a filler, or releases its number. */
  #nextQueued(): number | undefined {
    for (let position = Math.max(0, this.#sendFrom - this.#first); ;) {
      const slot = this.#slots.at(position);
      if (!slot) return undefined;
      if (slot.stage !== "queued") {
        position += 1;
      } else if (slot.job?.isCancelled) {
        this.#detach(slot);
        this.#releaseNumbers();
      } else {
        return position;
      }
    }
  }

  /** The next job to get a number; cancelled ones are dropped. */
  #nextWaiting(): Job | undefined {
    for (;;) {
      const job = this.#waiting.at(0);
      // If it does not fit, a later response frees bytes.
      if (!job || (!job.isCancelled && this.#bytes > 0 && this.#bytes + job.size > MAX_IN_FLIGHT_BYTES)) return undefined;
      this.#waiting.shift();
      if (job.isCancelled) continue;
      this.#bytes += job.size;
      return job;
    }
  }

  /** Completes or drops the job of a slot, which becomes a filler. */
  #detach(slot: Slot, completion?: Completion): void {
    const job = slot.job;
    if (!job) return;
    slot.job = undefined;
    this.#bytes -= job.size;
    if (completion) job.complete(completion);
  }

  onResponse(sequence: number, attempt: Attempt, now: number): Next {
    const slot = this.#slots.at(sequence - this.#first);
    if (sequence < this.#first || slot?.stage !== "in flight") return CONTINUE;
    this.#inFlight -= 1;
    slot.stage = "queued";
    if ("appended" in attempt) return this.#settle(slot, attempt);
    let error = "notSent" in attempt ? attempt.notSent : "lost" in attempt ? attempt.lost : attempt.failed;
    if ("lost" in attempt) slot.mayBeAppended = true;
    const kind = "failed" in attempt ? classify(error, slot.job?.request) : undefined;
    if (kind) {
      if (kind === "decided") return this.#settle(slot, failure(error, false));
      // A filler whose number the original has used; or another client uses the session, too.
      if (kind === "reused") return this.#settle(slot, failure(error, false));
      if (kind === "forgotten" && error.resource !== "SESSION") return this.#settle(slot, failure(error, true));
      if (kind === "forgotten") this.#isExpired = true;
      if (kind === "ambiguous") slot.mayBeAppended = true;
      // A log that was recovered without its last entries expects a number that was acknowledged, and will never be sent again.
      // Numbers that were settled after this attempt was sent prove nothing: it may have overtaken them during a condition check.
      if (Number(error.metadata["expected_sequence"] ?? sequence) <= slot.acknowledged) this.#isExpired = true;
      if (kind === "permanent") this.#detach(slot, failure(error, slot.mayBeAppended));
    }
    // A gap only follows from the failure of an earlier request, which has the cause and the retry hint.
    const isEffect = error.reason === "SEQUENCE_GAP" && this.#isDraining && !this.#isExpired;
    if (isEffect && this.#lastError && isRetryable(this.#lastError)) error = this.#lastError;
    if (slot.job && slot.job.deadline <= now) this.#detach(slot, failure(error, slot.mayBeAppended));
    // A rejection concerns only its own append, and must not be reported as the cause of another's timeout.
    if (kind !== "permanent") this.#lastError = error;
    this.#isDraining = true;
    this.#releaseNumbers();
    return this.#resumeIfDrained(error.retryAfter);
  }

  /** The log has decided a slot. Once all before it are decided too, it is removed and acknowledged. */
  #settle(slot: Slot, completion: Completion): Next {
    slot.stage = "settled";
    this.#detach(slot, completion);
    while (this.#slots.at(0)?.stage === "settled") {
      this.#slots.shift();
      this.#first += 1;
    }
    // An earlier failure must not be reported as the cause of a later timeout.
    if (!this.#isDraining) this.#lastError = undefined;
    return this.#resumeIfDrained(undefined);
  }

  /** The stream broke: the outcome of everything in flight is unknown. */
  onDisconnect(error: SynodError): void {
    for (const slot of this.#slots) {
      if (slot.stage !== "in flight") continue;
      slot.stage = "queued";
      slot.mayBeAppended = true;
    }
    this.#inFlight = 0;
    this.#isDraining = true;
    this.#lastError = error;
    this.#resumeIfDrained(undefined);
  }

  /** Completes the jobs whose deadline has passed. */
  expire(now: number): void {
    this.nextDeadline = Infinity;
    for (const slot of this.#slots) {
      if (!slot.job) continue;
      const isInFlight = slot.stage === "in flight";
      const deadline = slot.job.deadline + (isInFlight ? GRACE : 0);
      if (deadline > now) this.nextDeadline = Math.min(this.nextDeadline, deadline);
      else if (isInFlight) this.#detach(slot, failure(noResponseError(), true));
      else this.#detach(slot, failure(this.#lastError ?? noResponseError(), slot.mayBeAppended));
    }
    for (const job of this.#waiting.drain()) {
      if (job.deadline > now) this.push(job);
      else job.complete(failure(this.#lastError ?? notSentError(), false));
    }
    this.#releaseNumbers();
  }

  /** Fails every job and gives up the session, after its stream has ended. */
  abandon(error: SynodError): void {
    for (const slot of this.#slots.drain()) this.#detach(slot, failure(error, slot.mayBeAppended || slot.stage === "in flight"));
    for (const job of this.#waiting.drain()) job.complete(failure(error, false));
    this.id = undefined;
    this.#inFlight = 0;
    this.#isDraining = false;
    this.#isExpired = false;
  }

  /** Removes the fillers at the end of which no attempt can have been appended. */
  #releaseNumbers(): void {
    for (let last = this.#slots.at(this.#slots.length - 1); last; last = this.#slots.at(this.#slots.length - 1)) {
      if (last.job || last.stage !== "queued" || last.mayBeAppended) return;
      this.#slots.pop();
    }
  }

  /** After a failure, sending starts again when no attempt is in flight. */
  #resumeIfDrained(hint: number | undefined): Next {
    if (this.#inFlight > 0 || !this.#isDraining) return CONTINUE;
    this.#isDraining = false;
    this.#sendFrom = this.#first;
    if (!this.#isExpired) return this.#slots.length === 0 ? CONTINUE : { pause: true, hint };
    this.#isExpired = false;
    this.id = undefined;
    const error = this.#lastError ?? transportError("the session has expired");
    for (const slot of this.#slots) if (slot.mayBeAppended) this.#detach(slot, failure(error, true));
    this.#requeue();
    return CONTINUE;
  }

  /** Releases all numbers. Their appends wait again, before all others. */
  #requeue(): void {
    const retries: Job[] = [];
    for (const slot of this.#slots.drain()) {
      if (slot.job) retries.push(slot.job);
      this.#detach(slot);
    }
    for (const job of [...retries, ...this.#waiting.drain()]) this.push(job);
  }
}
