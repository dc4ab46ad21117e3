/** Errors of requests, by what an application can do about them. */
import { inspect } from "node:util";
import { status as Code, type ServiceError } from "@grpc/grpc-js";
import { RETRY_REASONS, WAIT_REASONS } from "./retry-classes.js";
import { enumName, failureOf, field, toMilliseconds, toNumber } from "./wire/codec.js";
import type { Failure, Reason, Resource } from "./wire/messages.js";

export type { Reason, Resource };

/** What is known about one failed attempt of an append. */
export type Outcome = "NOT_APPENDED" | "UNKNOWN" | "UNSPECIFIED";

/** The content of a SynodError. */
export interface ErrorFields {
  reason: Reason;
  resource?: Resource | undefined;
  message: string;
  metadata?: Readonly<Record<string, string>> | undefined;
  retryAfter?: number | undefined;
  outcome?: Outcome | undefined;
  code?: number | undefined;
}

/** A request failed. Programs decide by its `reason`. */
export class SynodError extends Error {
  /** Why it failed; `TRANSPORT` if the request or its response did not get through. */
  readonly reason: Reason;
  /** What the failure is about, such as the `QUEUE` that was not found; `UNSPECIFIED` if the reason says enough. */
  readonly resource: Resource;
  /** Details of the reason: `tail`, `first_index`, `checkpoint`, `fencing_epoch`, `conflict`, `next`, `state`. */
  readonly metadata: Readonly<Record<string, string>>;
  /** The minimum delay before a retry, in milliseconds, if the member gave one. */
  readonly retryAfter: number | undefined;
  /** @internal */
  readonly outcome: Outcome;
  /** @internal */
  readonly code: number;

  constructor({
    reason,
    resource = "UNSPECIFIED",
    message,
    metadata = {},
    retryAfter,
    outcome = "UNSPECIFIED",
    code = Code.UNKNOWN,
  }: ErrorFields) {
    if (typeof reason !== "string") throw new TypeError("a SynodError is created from { reason, message }");
    super(message);
    this.reason = reason;
    this.resource = resource;
    this.metadata = metadata;
    this.retryAfter = retryAfter;
    this.outcome = outcome;
    this.code = code;
    // Internal fields do not belong in a log line.
    for (const name of ["outcome", "code"]) Object.defineProperty(this, name, { enumerable: false });
  }

  override get name(): string {
    return this.constructor.name;
  }

  /** A number in the metadata. */
  protected number(name: string): number | undefined {
    const text = this.metadata[name];
    return text === undefined ? undefined : Number(text);
  }
}

/** The requested entries were trimmed. */
export class CompactedError extends SynodError {
  /** The first index that can still be read. */
  get firstIndex(): number {
    return this.number("first_index") ?? 1;
  }

  /** The index of the newest checkpoint, if there is one: start from its state. */
  get checkpoint(): number | undefined {
    return this.number("checkpoint");
  }
}

/** An append failed: a NotAppendedError or an OutcomeUnknownError. */
export abstract class AppendError extends SynodError {}

/** It is certain that nothing was appended. Transient failures were retried until the timeout. */
export class NotAppendedError extends AppendError {}

/** An entry matches the condition, or the stream has another version; nothing was appended. Load again, and decide again. */
export class ConditionFailedError extends NotAppendedError {
  /** The index of a matching entry; 0 if there is none, but the stream never had the expected version. */
  get conflict(): number {
    return this.number("conflict") ?? 0;
  }
}

/**
 * The entries may or may not be in the log, now or a little later: there was no response before the timeout, or the log no longer
 * remembers the session or key. Appending again may create a duplicate, even if a read does not show it yet.
 */
export class OutcomeUnknownError extends AppendError {}

/** Throw it in the handler of a job that cannot succeed. The job becomes a dead letter at once. */
export class PermanentError extends Error {
  override readonly name = "PermanentError";
}

function build(fields: ErrorFields): SynodError {
  return fields.reason === "COMPACTED" ? new CompactedError(fields) : new SynodError(fields);
}

const NUMBERS = ["tail", "firstIndex", "expectedSequence", "checkpoint", "next", "fencingEpoch", "conflict"] as const;

function metadataOf(failure: Failure): Record<string, string> {
  const metadata: Record<string, string> = {};
  for (const name of NUMBERS) {
    const value = field(failure, name);
    const snake = name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
    if (value !== null && value !== undefined) metadata[snake] = String(toNumber(value));
  }
  if (field(failure, "canReload") !== undefined) metadata["can_reload"] = String(failure.canReload);
  if (failure.outcome) metadata["outcome"] = enumName("Outcome", "OUTCOME_", failure.outcome);
  if (failure.state) metadata["state"] = enumName("MemberState", "MEMBER_STATE_", failure.state);
  return metadata;
}

/** The error in a member's response. */
export function fromFailure(failure: Failure): SynodError {
  return build({
    reason: enumName("Reason", "REASON_", failure.reason) as Reason,
    resource: enumName("Resource", "RESOURCE_", failure.resource) as Resource,
    message: failure.message ?? "",
    metadata: metadataOf(failure),
    retryAfter: failure.retryAfter ? toMilliseconds(failure.retryAfter) : undefined,
    outcome: enumName("Outcome", "OUTCOME_", failure.outcome) as Outcome,
    code: failure.code ?? undefined,
  });
}

/** The error of a request that ended with this gRPC status. */
export function fromStatus(status: Pick<ServiceError, "code" | "details" | "metadata">): SynodError {
  const details = status.metadata.get("grpc-status-details-bin")[0];
  const failure = details instanceof Uint8Array ? failureOf(details) : undefined;
  if (failure) return fromFailure(failure);
  if (status.code === Code.DEADLINE_EXCEEDED) return deadlineError();
  // gRPC puts its own state around the cause of a failed connection.
  const cause = status.details.replace(/^No connection established\. Last error: (Error: )?|\.? Resolution note:\s*$/g, "");
  return localError("TRANSPORT", cause || "the connection broke", status.code);
}

/** An error that the client detected. */
export function localError(reason: Reason, message: string, code?: number): SynodError {
  return build({ reason, message, code });
}

/** An error about a resource that the client detected. */
export function resourceError(reason: Reason, resource: Resource, message: string): SynodError {
  return build({ reason, resource, message });
}

/** The error of a reader whose copy is out of date. Its `firstIndex` is 0, because skipping ahead is no remedy. */
export function outOfDateError(message: string): CompactedError {
  return new CompactedError({ reason: "COMPACTED", message });
}

/** Whether a copy is out of date, and the log has all that is needed to build it again. */
export function canReload(error: unknown): boolean {
  return error instanceof CompactedError && error.metadata["can_reload"] === "true";
}

export function transportError(message: string): SynodError {
  return localError("TRANSPORT", message, Code.UNAVAILABLE);
}

export function deadlineError(message = "the member did not respond before the timeout"): SynodError {
  return localError("DEADLINE", message, Code.DEADLINE_EXCEEDED);
}

export function closedError(what: "client" | "replica"): SynodError {
  return localError("CLOSED", `the ${what} is closed`);
}

export function noClusterError(): SynodError {
  return localError("NOT_ACTIVE", "the member belongs to no cluster yet");
}

export function outOfOrderError(index: number, expected: number): SynodError {
  return resourceError("INTERNAL", "INDEX", `the member sent entry ${index} instead of ${expected}`);
}

const TRANSIENT_TRANSPORT_CODES = [Code.UNAVAILABLE, Code.UNKNOWN, Code.CANCELLED, Code.INTERNAL, Code.DEADLINE_EXCEEDED];

/** Whether an idempotent request that failed with this error may succeed if it is retried. */
export function isRetryable(error: SynodError): boolean {
  if (error.reason === "TRANSPORT") return TRANSIENT_TRANSPORT_CODES.includes(error.code);
  // The code decides for a reason that this version does not know.
  return RETRY_REASONS.includes(error.reason) || [Code.UNAVAILABLE, Code.ABORTED, Code.DEADLINE_EXCEEDED].includes(error.code);
}

/** Whether a subscription, a replica or a worker waits out this error. Every other one is final. */
export function isReconnectable(error: unknown): boolean {
  return error instanceof SynodError && (isRetryable(error) || WAIT_REASONS.includes(error.reason));
}

export function hasReason(error: unknown, reason: Reason, resource?: Resource): error is SynodError {
  return error instanceof SynodError && error.reason === reason && (resource === undefined || error.resource === resource);
}

/** The message of anything that application code can throw. */
export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : inspect(error);
}

/** Reports a problem that no caller is waiting for. */
export function warn(message: string): void {
  process.emitWarning(message, "SynodWarning");
}
