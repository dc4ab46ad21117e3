/** An append in progress, and its possible outcomes. */
import { status as Code } from "@grpc/grpc-js";
import {
  type AppendError,
  ConditionFailedError,
  isReconnectable,
  isRetryable,
  localError,
  NotAppendedError,
  OutcomeUnknownError,
  type SynodError,
} from "../errors.js";
import type { AppendRequest } from "../wire/messages.js";

/** Milliseconds after the deadline for the member's own response to it, which often says that nothing was appended. */
export const GRACE = 1_000;

/** The indexes of appended entries, which never change. */
export interface AppendResult {
  firstIndex: number;
  lastIndex: number;
  /** Whether an earlier attempt had already appended the entries. */
  duplicate: boolean;
}

/** A successful append. */
export interface Accepted {
  appended: AppendResult;
}

/** The final outcome of an append. */
export type Completion = Accepted | { kind: "notAppended" | "unknown"; error: SynodError };

/** An append that its caller waits for. */
export interface Job {
  /** The entries and the condition. */
  request: AppendRequest;
  /** By the clock of `now()`. */
  deadline: number;
  /** Approximate memory use in bytes. */
  size: number;
  /** A cancelled job is not sent, nor sent again. */
  isCancelled: boolean;
  complete: (completion: Completion) => void;
}

/** The result of one attempt: a response, a request that was never sent, or one whose response is lost. */
export type Attempt = Accepted | { failed: SynodError } | { notSent: SynodError } | { lost: SynodError };

/** What the error response to an attempt means for the append. */
export type FailureClass =
  /** The log has decided against it, which uses up its sequence number. */
  | "decided"
  /** The key or sequence number was used for other content. */
  | "reused"
  /** This attempt appended nothing; the log does not remember whether an earlier one did. */
  | "forgotten"
  /** This attempt may have appended the entries. */
  | "ambiguous"
  /** This attempt appended nothing, and a retry may succeed. */
  | "transient"
  /** This attempt appended nothing, and a retry would not help. */
  | "permanent";

/** An append with `ack` carries a job's result, so it waits for as many causes as a worker does. */
export function classify(error: SynodError, request: AppendRequest | undefined): FailureClass {
  if (error.reason === "CONFLICT" && error.resource === "KEY") return "reused";
  if (error.reason === "FORGOTTEN") return "forgotten";
  // The member's version does not know the request.
  if (error.code === Code.UNIMPLEMENTED) return "permanent";
  if (error.outcome !== "NOT_APPENDED") return "ambiguous";
  if (["CONDITION_FAILED", "COMPACTED", "BEYOND_TAIL", "LEASE_LOST"].includes(error.reason)) return "decided";
  return (request?.ack ? isReconnectable(error) : isRetryable(error)) ? "transient" : "permanent";
}

/** Whether an error of the stream ends every append on it. */
export function isFatal(error: SynodError): boolean {
  return ["OTHER_LOG", "CLOSED", "UNAUTHENTICATED", "PERMISSION_DENIED"].includes(error.reason);
}

/** The error to report if `error` follows `previous`. A proxy that is still dialing says nothing; its last cause says more. */
export function lastCause(error: SynodError, previous: SynodError | undefined): SynodError {
  return error.reason === "DEADLINE" && previous?.reason === "UNAVAILABLE" && previous.resource === "CONNECTION"
    ? previous
    : error;
}

/** The outcome of an append that is not retried any more. */
export function failure(error: SynodError, mayBeAppended: boolean): Completion {
  if (mayBeAppended) return { kind: "unknown", error };
  // Such an error is about the opening of the session, or about another append, and would contradict the outcome.
  const isAboutAnother = error.reason === "OUTCOME_UNKNOWN" || error.reason === "FORGOTTEN";
  const message = "the log did not respond to an earlier request of this client before the deadline";
  return { kind: "notAppended", error: isAboutAnother ? localError("NO_LEADER", message) : error };
}

export function noResponseError(): SynodError {
  return localError(
    "OUTCOME_UNKNOWN",
    "there was no response before the timeout, and it is unknown if the entries were appended",
  );
}

export function notSentError(): SynodError {
  return localError("DEADLINE", "the timeout passed before the append could be sent");
}

/** The delay before a retry: the member's hint or the backoff, plus up to 50% of jitter. */
export function retryDelay(hint: number | undefined, backoff: number): number {
  return Math.max(hint ?? 0, backoff) * (1 + Math.random() / 2);
}

/** The error that the caller gets. */
export function toAppendError({ kind, error }: Exclude<Completion, { appended: AppendResult }>): AppendError {
  const { reason, resource, metadata, retryAfter, outcome, code } = error;
  const fields = { reason, resource, metadata, retryAfter, outcome, code };
  if (kind === "notAppended") {
    const type = reason === "CONDITION_FAILED" ? ConditionFailedError : NotAppendedError;
    return new type({ ...fields, message: `not appended: ${error.message}` });
  }
  // A member's message is about one attempt, and its advice may be wrong for the append as a whole.
  const advice = "it may have been appended, and a retry may append it twice unless both have the same idempotency key";
  const cause = reason === "OUTCOME_UNKNOWN" ? "" : `. The cause: ${error.message}`;
  return new OutcomeUnknownError({ ...fields, message: advice + cause });
}
