/** Distributed locks with fencing tokens, and leader elections. Durations are milliseconds. */
import { randomBytes } from "node:crypto";
import { hostname } from "node:os";
import type { Channel } from "./connect.js";
import { CONSISTENCY_OPTIONS, type ConsistencyOptions, REQUEST_OPTIONS, type RequestOptions } from "./context.js";
import { deadlineError, hasReason, isReconnectable, isRetryable, messageOf, resourceError, SynodError, warn } from "./errors.js";
import type { Feed } from "./feed.js";
import { type RetryPolicy, retry, withdraw } from "./retry.js";
import * as validate from "./validate.js";
import { now, sleep, timer } from "./wait.js";
import { follow, startFeed } from "./watch.js";
import { fromMilliseconds, toMilliseconds, toNumber } from "./wire/codec.js";
import type * as wire from "./wire/messages.js";

/** How long one request waits for a lock; well below the timeout of an attempt. */
const WAIT_ROUND = 5_000;
/** The part of a TTL that a holder may use. The rest is its time to stop, and covers the drift of the clocks. */
const USABLE_TTL = 0.9;
/** The longest TTL of an acquisition, and of a renewal. */
const [FIRST_TTL, MAX_TTL] = [15_000, 86_400_000];
/** The part of a holder's id that names its host, which on Kubernetes is the pod. An id has at most 64 bytes. */
const HOST = hostname()
  .replace(/[^!-~]/g, "")
  .slice(0, 47);

/** The state of a lock. */
export interface LockInfo {
  name: string;
  /** The holder's fencing token; 0 if the lock is free. */
  token: number;
  /** The holder's value. */
  value: Buffer;
  /** The holder's TTL, in milliseconds. */
  ttl: number;
  /** The number of clients that wait for it. */
  waiters: number;
  /** The holder's id. The SDKs begin it with the name of their host and a slash. */
  holder: string;
  /** The ids of the waiters, in the order in which they get the lock. Watches leave it empty. */
  waiterIds: string[];
  /** Only in `Lock.watch`: the member is unreachable or cut off from the leader, and this is the last state known. */
  stale: boolean;
  /** Only in a `LockUpdate`: this holder has released the lock, or has expired. */
  ended: boolean;
}

/** A lock's state, now and when its holder or value changes. A slow reader gets the current state, not those that it missed. */
export type LockWatch = Feed<LockInfo>;

/** The options of `Lock.acquire`. The timeout and the signal bound only the wait. */
export interface AcquireOptions extends RequestOptions {
  /** What others see while the lock is held, such as the holder's address: at most 1 KiB. */
  value?: string | Uint8Array | undefined;
  /** Milliseconds that the lock stays with a holder that has stopped responding: 1 s to 24 h; by default 15 s. */
  ttl?: number | undefined;
}

const ACQUIRE_OPTIONS = { ...REQUEST_OPTIONS, value: validate.bytes, ttl: validate.positiveDuration };

/** One acquisition of a lock. The client renews it, so the holder must not block the event loop. */
export class HeldLock implements AsyncDisposable {
  /** The lock's name. */
  readonly name: string;
  /** The fencing token, higher than that of every earlier acquisition of any lock. Other systems reject a former holder by it. */
  readonly token: number;
  readonly #channel: Channel;
  readonly #ttl: number;
  #lost = new AbortController();
  #isReleased = false;

  /** @internal */
  constructor(channel: Channel, { name, token, ttl }: LockInfo, start: number) {
    this.name = name;
    this.token = token;
    this.#channel = channel;
    this.#ttl = ttl;
    this.#startRenewals(start);
  }

  #startRenewals(start: number): void {
    const lost = this.#lost;
    this.#renew(lost, start).catch((error: unknown) => this.#lose(lost, `is lost: ${messageOf(error)}`));
  }

  /**
   * Aborts with `LEASE_LOST/LOCK` before the lock can pass to another client: when it could not be renewed, was released, or the client
   * was closed. The work must then stop.
   */
  get signal(): AbortSignal {
    return this.#lost.signal;
  }

  #lose(lost: AbortController, why: string): void {
    lost.abort(resourceError("LEASE_LOST", "LOCK", `the lock ${this.name} ${why}`));
  }

  /** Rejects when the lock is released, lost or about to expire. The TTL began no earlier than `first`. */
  async #renew(lost: AbortController, first: number): Promise<never> {
    const [ttl, signals] = [this.#ttl, [lost.signal, this.#channel.context.closed]];
    for (let start = first; ;) {
      // The deadlines of gRPC follow the wall clock, so they cannot replace this timer.
      const expiry = timer(start + ttl * USABLE_TTL - now(), () => this.#lose(lost, "could not be renewed in time"));
      try {
        await sleep(start + ttl / 3 - now(), signals);
        start = await this.#renewBy(Infinity, lost.signal);
      } finally {
        clearTimeout(expiry);
      }
    }
  }

  /** Resolves to the time at which the successful request was sent. */
  #renewBy(deadline: number, signal: AbortSignal | undefined): Promise<number> {
    const signals = [signal, this.#channel.context.closed];
    return retry({ deadline, signals, shouldRetry: isReconnectable }, async (timeout) => {
      const sentAt = now();
      await this.#channel.unary("Locks/RenewLock", { name: this.name, token: this.token }, timeout, signal);
      return sentAt;
    });
  }

  /**
   * After `signal` has aborted, waits until the log says whether it still has the lock for this holder, as it has after an outage. If
   * so, nobody else has held it meanwhile: the lock is renewed again with the same token, and `signal` is a new one. By default there
   * is no timeout.
   */
  async resume(options?: RequestOptions): Promise<boolean> {
    const { timeout = Infinity, signal } = validate.options(options, REQUEST_OPTIONS);
    const deadline = now() + timeout;
    while (this.signal.aborted) {
      if (this.#isReleased) return false;
      try {
        this.#restart(await this.#renewBy(deadline, signal));
      } catch (error) {
        if (hasReason(error, "LEASE_LOST")) return false;
        throw error;
      }
    }
    return true;
  }

  #restart(start: number): void {
    // If too little of the TTL is certain to be left, the next request restarts it.
    if (this.#isReleased || !this.signal.aborted || now() - start >= (this.#ttl * 2) / 3) return;
    this.#lost = new AbortController();
    this.#startRenewals(start);
  }

  /**
   * Replaces the value that others see: at most 1 KiB. The token stays, and watches get the new value. It fails with `LEASE_LOST` if
   * the lock has expired or is released.
   */
  async setValue(value: string | Uint8Array, options?: RequestOptions): Promise<void> {
    const request = { name: this.name, token: this.token, value: validate.bytes(value, "value") };
    await this.#channel.request("Locks/RenewLock", request, validate.options(options, REQUEST_OPTIONS));
  }

  /**
   * Stops the renewals, and passes the lock on. It succeeds if the lock is already lost or released. If it fails, the lock expires
   * after its TTL.
   */
  async release(options?: RequestOptions): Promise<void> {
    const checked = validate.options(options, REQUEST_OPTIONS);
    this.#isReleased = true;
    this.#lose(this.#lost, "was released");
    await this.#channel.request("Locks/ReleaseLock", { name: this.name, token: this.token }, checked);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release().catch((error: unknown) => warn(`cannot release the lock ${this.name}: ${messageOf(error)}`));
  }
}

export function validateHeldLock(value: unknown, name: string): HeldLock {
  if (!(value instanceof HeldLock)) throw validate.wrongType(name, "the result of Lock.acquire", value);
  return value;
}

/**
 * A distributed lock with a fencing token. It is not reentrant. An election is a lock whose value is the leader's address. A remote
 * client needs the permission `lock`.
 */
export class Lock {
  /** 1 to 253 bytes. */
  readonly name: string;
  readonly #channel: Channel;

  /** @internal */
  constructor(channel: Channel, name: string) {
    this.#channel = channel;
    this.name = validate.string(name, "name");
  }

  /** Waits for the lock: by default without a timeout, and also while the cluster is unavailable. Waiters are served in order. */
  async acquire(options?: AcquireOptions): Promise<HeldLock> {
    // An unlimited wait ends with the lock or an error.
    return (await this.#acquire(Infinity, validate.options(options, ACQUIRE_OPTIONS))) as HeldLock;
  }

  /**
   * Like `acquire`, but resolves to undefined if another client still has the lock after `wait` milliseconds, by default 0. The
   * timeout includes the wait; by default it is `wait` plus the client's.
   */
  async tryAcquire(options?: AcquireOptions & { wait?: number | undefined }): Promise<HeldLock | undefined> {
    const { wait = 0, ...rest } = validate.options(options, { ...ACQUIRE_OPTIONS, wait: validate.duration });
    return this.#acquire(wait, rest);
  }

  /** Repeats a long poll. The holder's id keeps its position among the waiters. */
  async #acquire(wait: number, options: validate.Fields<typeof ACQUIRE_OPTIONS>): Promise<HeldLock | undefined> {
    const { context } = this.#channel;
    const { value = null, ttl, timeout = wait + context.timeout, signal } = options;
    const id = { name: this.name, holder: `${HOST}/${randomBytes(8).toString("hex")}` };
    const [end, deadline] = [now() + wait, now() + timeout];
    // An invalid TTL stays in the acquisition, so that it is rejected before the wait.
    const isLong = ttl !== undefined && FIRST_TTL < ttl && ttl <= MAX_TTL;
    const policy = {
      deadline,
      signals: [signal, context.closed],
      shouldRetry: wait === Infinity ? isReconnectable : isRetryable,
    };
    const attempt = async (left: number) => {
      const sentAt = now();
      const round = fromMilliseconds(Math.max(Math.min(end - sentAt, WAIT_ROUND), 0));
      const request = {
        ...id,
        value,
        ttl: ttl && !isLong ? fromMilliseconds(ttl) : null,
        wait: round,
        keepWaiting: end - sentAt > WAIT_ROUND,
      };
      const { acquired, lock, waited } = (await this.#channel.unary("Locks/AcquireLock", request, left, signal)).response;
      return {
        acquired,
        lock: decodeLock(lock ?? {}),
        start: sentAt + toMilliseconds(waited ?? {}),
        isLast: !request.keepWaiting,
      };
    };
    context.throwIfClosing();
    try {
      while (now() < deadline) {
        const { acquired, lock, start, isLast } = await retry(policy, attempt);
        if (acquired && isLong && !(await this.#raiseTtl(lock, ttl, policy, signal))) continue;
        // If too little of the TTL is certain to be left, the next request restarts it.
        if (acquired && now() - start < (lock.ttl * 2) / 3) return new HeldLock(this.#channel, lock, start);
        if (!acquired && isLast) return undefined;
      }
      throw deadlineError(`the lock ${this.name} was not acquired before the timeout`);
    } catch (error) {
      // The request may have taken effect.
      await withdraw(this.#channel.request("Locks/ReleaseLock", id, {}));
      throw error;
    }
  }

  /** Renews a new lock with a longer TTL. Resolves to false if its first TTL has ended before. */
  async #raiseTtl(lock: LockInfo, ttl: number, policy: RetryPolicy, signal: AbortSignal | undefined): Promise<boolean> {
    const request = { name: this.name, token: lock.token, ttl: fromMilliseconds(ttl) };
    try {
      await retry(policy, (left) => this.#channel.unary("Locks/RenewLock", request, left, signal));
    } catch (error) {
      if (error instanceof SynodError && error.reason === "LEASE_LOST") return false;
      throw error;
    }
    lock.ttl = ttl;
    return true;
  }

  /** The lock's state. */
  async get(options?: ConsistencyOptions): Promise<LockInfo> {
    const { consistency, ...rest } = validate.options(options, CONSISTENCY_OPTIONS);
    const request = { name: this.name, consistency: this.#channel.context.encodeConsistency(consistency) };
    return decodeLock((await this.#channel.request("Locks/GetLock", request, rest)).lock ?? {});
  }

  /** Watches who holds the lock. It reconnects by itself. The signal ends the watch with its reason. */
  watch(options?: Pick<RequestOptions, "signal">): LockWatch {
    const { signal } = validate.options(options, { signal: validate.abortSignal });
    return startFeed(this.#channel, signal, async (buffer) => {
      let last: LockInfo | undefined;
      for await (const message of follow(this.#channel, "Locks/WatchLock", () => ({ name: this.name }), buffer.signal)) {
        const lock = message === "stale" ? last && { ...last, stale: true } : decodeLock(message.lock ?? {});
        if (!lock || (lock.token === last?.token && lock.value.equals(last.value) && lock.stale === last.stale)) continue;
        last = lock;
        buffer.clear();
        buffer.push([lock]);
      }
    });
  }
}

/** The options of `Client.locks`. */
export interface ListLocksOptions extends ConsistencyOptions {
  /** Only the names that begin with this. */
  prefix?: string | undefined;
}

export async function listLocks(channel: Channel, options: unknown): Promise<LockInfo[]> {
  const { consistency, prefix = "", ...rest } = validate.options(options, { ...CONSISTENCY_OPTIONS, prefix: validate.string });
  const request = { prefix, after: "", consistency: channel.context.encodeConsistency(consistency) };
  const locks: LockInfo[] = [];
  do {
    const page = await channel.request("Locks/ListLocks", request, rest);
    locks.push(...(page.locks ?? []).map(decodeLock));
    request.after = page.next ?? "";
  } while (request.after);
  return locks;
}

export function decodeLock({ name, token, value, ttl, waiters, holder, waiterIds }: wire.Lock): LockInfo {
  return {
    name: name ?? "",
    token: toNumber(token),
    value: Buffer.from(value ?? []),
    ttl: toMilliseconds(ttl ?? {}),
    waiters: waiters ?? 0,
    holder: holder ?? "",
    waiterIds: waiterIds ?? [],
    stale: false,
    ended: false,
  };
}
