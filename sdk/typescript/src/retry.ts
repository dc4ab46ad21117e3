/** Retries of idempotent requests, with exponential backoff. Durations are milliseconds. */
import { isRetryable, SynodError } from "./errors.js";
import { Notifier, now, type Signals, sleep, throwIfAborted } from "./wait.js";

export const MIN_BACKOFF = 20;
export const MAX_BACKOFF = 1_000;
/** The timeout of a first attempt, so that a request to a member that hangs is sent again. */
export const ATTEMPT_TIMEOUT = 10_000;
const MAX_ATTEMPT_TIMEOUT = 60_000;

/** The timeout of the attempt after a failed one. It doubles if time ran out, so that a slow log can respond at all. */
export function nextTimeout(timeout: number, error: SynodError): number {
  const isLate = error.reason === "DEADLINE" || error.reason === "OUTCOME_UNKNOWN";
  return isLate ? Math.min(2 * timeout, MAX_ATTEMPT_TIMEOUT) : timeout;
}

export interface RetryPolicy {
  /** By the clock of `now()`. It is read after each attempt, so progress may extend it. */
  readonly deadline: number;
  readonly signals: Signals;
  /** `isRetryable` by default. */
  readonly shouldRetry?: (error: SynodError) => boolean;
}

/** Calls `attempt`, with the timeout of that attempt, until it succeeds, fails permanently, or the deadline passes. */
export async function retry<T>(policy: RetryPolicy, attempt: (timeout: number) => Promise<T>): Promise<T> {
  const { signals, shouldRetry = isRetryable } = policy;
  let cause: SynodError | undefined;
  let timeout = ATTEMPT_TIMEOUT;
  for (let backoff = MIN_BACKOFF; ; backoff = Math.min(backoff * 2, MAX_BACKOFF)) {
    try {
      throwIfAborted(signals);
      return await attempt(Math.min(policy.deadline - now(), timeout));
    } catch (error) {
      throwIfAborted(signals);
      if (!(error instanceof SynodError)) throw error;
      // The stack of the gRPC callback says nothing; this one leads to the caller.
      Error.captureStackTrace(error, retry);
      if (!shouldRetry(error)) throw error;
      timeout = nextTimeout(timeout, error);
      // The last attempt is often cut short; an earlier one says why the request did not succeed.
      if (!cause || error.reason !== "DEADLINE") cause = error;
      const delay = error.retryAfter ?? backoff;
      if (now() + delay >= policy.deadline) throw cause;
      await sleep(delay, signals);
    }
  }
}

const WITHDRAWAL_WAIT = 500;

/** Waits a moment for a request that gives up a lock or a claim, since the program may be about to exit. */
export async function withdraw(request: Promise<unknown>): Promise<void> {
  const ended = new Notifier();
  // After a failure, the lease expires instead.
  void request.catch(() => undefined).then(() => ended.notify());
  await ended.wait([], WITHDRAWAL_WAIT);
}
