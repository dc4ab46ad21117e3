/**
 * The append stream, which all appends of a client share.
 *
 *     append() --Job--> AppendStream --AppendStreamRequest{id}---> member
 *        ^                  |  <------AppendStreamResponse{id}----
 *        +-- Completion ----+
 *
 * It performs the I/O of the `Session`, and sends single attempts of appends that have a key.
 */
import type { ClientDuplexStream, Metadata, ServiceError } from "@grpc/grpc-js";
import { type Channel, logIdOf, toError } from "../connect.js";
import type { LogCheck } from "../context.js";
import { Deque } from "../deque.js";
import { closedError, isRetryable, noClusterError, type SynodError, transportError } from "../errors.js";
import { nextTimeout } from "../retry.js";
import { now, timer } from "../wait.js";
import { toNumber } from "../wire/codec.js";
import type { AppendRequest, AppendStreamRequest, AppendStreamResponse } from "../wire/messages.js";
import { attemptAt, EAGER_GROUPS, encodeGroup, LINGER, splitGroups } from "./group.js";
import { type Attempt, isFatal, type Job, retryDelay } from "./job.js";
import { type Outgoing, Session } from "./session.js";

/** The backoff of appends, in milliseconds as all durations here. */
export const MIN_BACKOFF = 10;
export const MAX_BACKOFF = 500;
/** The first timeout of OpenSession. A member without a leader then says so, before most waiting appends time out. */
const OPEN_TIMEOUT = 2_000;
const CLOSE_TIMEOUT = 5_000;
/** An unused stream is ended after this time, because it would keep the process alive. */
const IDLE_TIMEOUT = 1_000;
/** Requests in flight. With many more small DATA frames unread, the member's HTTP/2 library closes the connection as abusive. */
const MAX_IN_FLIGHT = 1_024;
/** The share of appends that have a key: they are sent first, and must not starve the session. */
const MAX_KEYED = MAX_IN_FLIGHT / 2;
const MAX_KEYED_BYTES = 16 << 20;

/** One attempt of an append that has a key. */
export interface KeyedAttempt {
  request: AppendRequest;
  /** It is not sent after this time. */
  deadline: number;
  /** Approximate memory use in bytes. */
  size: number;
  isSent: boolean;
  complete: (attempt: Attempt) => void;
}

/** A session that has been idle for so long is replaced (docs: design/appends.md, "Idle sessions"). */
const MAX_SESSION_IDLE = 600_000;

/** Sends appends, and routes the responses. */
export class AppendStream {
  readonly #channel: Channel;
  readonly #session = new Session();
  readonly #keyed = new Deque<KeyedAttempt>();
  /** The appends of each request in flight, by its id. */
  readonly #inFlight = new Map<number, (Outgoing | KeyedAttempt)[]>();
  /** While it runs, appends wait for a response, so that they share a message. */
  #lingerTimer: NodeJS.Timeout | undefined;
  #keyedCount = 0;
  #keyedBytes = 0;
  #lastId = 0;
  #call: ClientDuplexStream<AppendStreamRequest, AppendStreamResponse> | undefined;
  /** The member has accepted the stream, and has the client's log. Nothing is sent before. */
  #isAccepted = false;
  #isOpeningSession = false;
  /**
   * Doubles whenever OpenSession times out. It starts at half of the least timeout, so the first retry is as short as the
   * first attempt: after a leader is lost, that retry reports the cause.
   */
  #openTimeout = OPEN_TIMEOUT / 2;
  /** The session sends nothing before this time. */
  #pausedUntil = 0;
  #backoff = MIN_BACKOFF;
  #isScheduled = false;
  #alarm: NodeJS.Timeout | undefined;
  #alarmAt = Infinity;
  #idleTimer: NodeJS.Timeout | undefined;
  #isClosed = false;
  /** The session was last used no earlier than this. */
  #sessionUsedAt = now();

  constructor(channel: Channel) {
    this.#channel = channel;
  }

  pushJob(job: Job): void {
    this.#replaceIdleSession();
    this.#session.push(job);
    this.#schedule();
  }

  /** Gives up a session that the log may have forgotten, before the first append after a pause. */
  #replaceIdleSession(): void {
    if (this.#session.hasWork) return;
    if (now() - this.#sessionUsedAt > MAX_SESSION_IDLE) this.#session.id = undefined;
    this.#sessionUsedAt = now();
  }

  pushKeyed(attempt: KeyedAttempt): void {
    if (this.#isClosed) attempt.complete({ notSent: closedError("client") });
    else this.#keyed.push(attempt);
    this.#schedule();
  }

  /** Appends from one tick of the event loop are sent together. */
  #schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    queueMicrotask(() => {
      this.#isScheduled = false;
      this.#advance();
    });
  }

  /** Opens and sends whatever can be, and sets the timers. */
  #advance(): void {
    if (this.#isClosed) return;
    const time = now();
    const isPaused = this.#pausedUntil > time;
    if (this.#session.needsOpening && !this.#isOpeningSession && !isPaused) void this.#openSession();
    if (!this.#call && (this.#keyed.length > 0 || (this.#session.hasWork && !isPaused))) this.#connect();
    if (this.#inFlight.size < EAGER_GROUPS) this.#stopLingering();
    if (this.#isAccepted && !this.#lingerTimer) this.#sendReady(time);
    if (this.#session.hasWork || this.#keyed.length > 0 || this.#inFlight.size > 0) {
      clearTimeout(this.#idleTimer);
      this.#idleTimer = undefined;
      this.#wakeAt(Math.min(isPaused ? this.#pausedUntil : Infinity, this.#session.nextDeadline));
    } else {
      clearTimeout(this.#alarm);
      this.#alarmAt = Infinity;
      if (this.#call) this.#idleTimer ??= timer(IDLE_TIMEOUT, () => this.#disconnect());
    }
  }

  #canSendKeyed(): boolean {
    const next = this.#keyed.at(0);
    if (!next || this.#keyedCount >= MAX_KEYED) return false;
    return this.#keyedBytes === 0 || this.#keyedBytes + next.size <= MAX_KEYED_BYTES;
  }

  #wakeAt(time: number): void {
    if (time >= this.#alarmAt) return;
    clearTimeout(this.#alarm);
    this.#alarmAt = time;
    this.#alarm = timer(time - now() + 1, () => {
      this.#alarmAt = Infinity;
      this.#session.expire(now());
      this.#advance();
    });
  }

  #sendReady(time: number): void {
    for (let ready = this.#takeReady(time); ready.length > 0; ready = this.#takeReady(time)) {
      for (const group of splitGroups(ready, time)) {
        this.#lastId += 1;
        this.#inFlight.set(this.#lastId, group);
        this.#call?.write(encodeGroup(this.#lastId, group, time));
      }
      if (this.#inFlight.size < EAGER_GROUPS) continue;
      this.#lingerTimer ??= timer(LINGER, () => {
        this.#stopLingering();
        this.#advance();
      });
    }
  }

  #stopLingering(): void {
    clearTimeout(this.#lingerTimer);
    this.#lingerTimer = undefined;
  }

  /** The appends that can be sent now. Each of them might need a message of its own. */
  #takeReady(time: number): (Outgoing | KeyedAttempt)[] {
    const ready: (Outgoing | KeyedAttempt)[] = [];
    const room = MAX_IN_FLIGHT - this.#inFlight.size;
    while (ready.length < room && this.#canSendKeyed()) {
      const attempt = this.#keyed.shift() as KeyedAttempt;
      if (attempt.deadline <= time) continue;
      attempt.isSent = true;
      this.#keyedCount += 1;
      this.#keyedBytes += attempt.size;
      ready.push(attempt);
    }
    while (ready.length < room && this.#pausedUntil <= time) {
      const next = this.#session.take(time);
      if (!next) break;
      ready.push(next);
    }
    return ready;
  }

  #connect(): void {
    const call = this.#channel.duplexStream("Log/AppendStream");
    const check = this.#channel.context.logCheck();
    this.#call = call;
    const ifCurrent = (handle: () => void): void => {
      if (this.#call !== call) return;
      handle();
      this.#schedule();
    };
    call.on("metadata", (headers: Metadata) => ifCurrent(() => this.#onHeaders(headers, check)));
    call.on("data", (response: AppendStreamResponse) => ifCurrent(() => this.#onResponse(response)));
    call.on("error", (status: ServiceError) => ifCurrent(() => this.#onError(toError(status, check))));
    call.on("end", () => ifCurrent(() => this.#onError(transportError("the member closed the stream"))));
  }

  #disconnect(): void {
    clearTimeout(this.#idleTimer);
    this.#idleTimer = undefined;
    if (this.#isAccepted && this.#inFlight.size === 0) this.#call?.end();
    else this.#call?.cancel();
    this.#call = undefined;
    this.#isAccepted = false;
    this.#stopLingering();
  }

  #onHeaders(headers: Metadata, check: LogCheck): void {
    const logId = logIdOf(headers);
    // A stream without a log id could later append to whichever log the member joins.
    const error = logId === undefined ? noClusterError() : check(logId);
    if (error) this.#onError(error);
    else this.#isAccepted = true;
  }

  #onResponse(response: AppendStreamResponse): void {
    const group = this.#inFlight.get(toNumber(response.requestId)) ?? [];
    this.#inFlight.delete(toNumber(response.requestId));
    for (const [position, owner] of group.entries()) this.#endAttempt(owner, attemptAt(response, position, group.length));
  }

  #endAttempt(owner: Outgoing | KeyedAttempt, attempt: Attempt): void {
    if ("sequence" in owner) {
      if ("appended" in attempt) this.#backoff = MIN_BACKOFF;
      const next = this.#session.onResponse(owner.sequence, attempt, now());
      if (next.pause) this.#pause(next.hint);
    } else {
      this.#keyedCount -= 1;
      this.#keyedBytes -= owner.size;
      owner.complete(attempt);
    }
  }

  /** The stream broke, was rejected, or is closed. */
  #onError(error: SynodError): void {
    const canReconnect = this.#isAccepted && !isFatal(error);
    this.#disconnect();
    for (const owner of [...this.#inFlight.values()].flat()) if ("complete" in owner) owner.complete({ lost: error });
    this.#inFlight.clear();
    this.#keyedCount = 0;
    this.#keyedBytes = 0;
    if (!canReconnect) for (const { complete } of this.#keyed.drain()) complete({ notSent: error });
    if (isFatal(error)) {
      this.#session.abandon(error);
    } else {
      this.#session.onDisconnect(error);
      this.#pause(undefined);
    }
  }

  #pause(hint: number | undefined): void {
    this.#pausedUntil = now() + retryDelay(hint, this.#backoff);
    this.#backoff = Math.min(this.#backoff * 2, MAX_BACKOFF);
  }

  async #openSession(): Promise<void> {
    this.#isOpeningSession = true;
    try {
      const timeout = Math.max(this.#openTimeout, OPEN_TIMEOUT);
      const { response } = await this.#channel.unary("Log/OpenSession", {}, timeout);
      this.#session.onOpen(response.session ?? 0);
    } catch (thrown) {
      const error = thrown as SynodError;
      this.#openTimeout = nextTimeout(this.#openTimeout, error);
      const willRetry = error.reason === "TRANSPORT" || isRetryable(error);
      this.#session.onOpenError(error, willRetry);
      if (willRetry) this.#pause(error.retryAfter);
    }
    this.#isOpeningSession = false;
    this.#schedule();
  }

  /** Fails every append that is still pending, and closes the session if that is possible within `timeout`. */
  async close(timeout: number): Promise<void> {
    const session = this.#session.id;
    this.#isClosed = true;
    clearTimeout(this.#alarm);
    this.#onError(closedError("client"));
    if (session === undefined || timeout <= 0) return;
    // A session that stays open expires, so a failure does not matter.
    await this.#channel.unary("Log/CloseSession", { session }, Math.min(timeout, CLOSE_TIMEOUT)).catch(() => undefined);
  }
}
