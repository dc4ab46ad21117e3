/** The options of an append, and its encoding. */
import { REQUEST_OPTIONS, type RequestOptions } from "../context.js";
import { DUE, type Due, encodeEntry, type OwnedEntry } from "../entry.js";
import { type HeldLock, validateHeldLock } from "../lock.js";
import { type Condition, encodeQuery, validateCondition } from "../query.js";
import { type Cancellation, type Job, validateAck, validateCancellation } from "../queues/job.js";
import * as validate from "../validate.js";
import type { AppendRequest } from "../wire/messages.js";
import { ITEM_BYTES } from "./group.js";

// No log accepts a request above these limits, and the member might end the stream that all appends share.
const MAX_BYTES = 3 << 20;
const MAX_ENTRIES = 4_096;
const MAX_HEADERS = 8_192;
const MAX_TAGS = 8_192;

/** The options of an append. `delay` or `at` applies to every entry that has neither. */
export interface AppendOptions extends RequestOptions, Due {
  /** The type of every entry that has none. */
  type?: string | undefined;
  /** Tags to add to every entry. */
  tags?: readonly string[] | undefined;
  /** The table whose rows these are; `Table.put` sets it. The append fails if the default retention would remove them. */
  table?: string | undefined;
  /** Append only if this holds. `undefined` is an error, so that a condition is never dropped by accident. */
  condition?: Condition;
  /** Append only if all of these hold too, such as the versions of several streams: at most 16, with `condition`. */
  conditions?: readonly Condition[];
  /**
   * Acknowledge these jobs, 1 to 1,000 of one queue, together with the append: both happen, or neither. It fails with
   * `LEASE_LOST` unless every receipt is valid. `undefined` is an error.
   */
  ack?: Job | readonly Job[];
  /** Like `ack`, but the jobs stay leased: for the progress of a running job. It excludes `ack`. */
  lease?: Job | readonly Job[];
  /** Cancel these jobs together with the append: both happen, or neither. `undefined` is an error. */
  cancel?: Cancellation;
  /** Append only while this acquisition holds its lock; otherwise fail with `LEASE_LOST/LOCK`. `undefined` is an error. */
  lock?: HeldLock;
  /** Append only if no leadership later than this fencing epoch, from `watchRole`, has started. */
  fence?: number | undefined;
  /**
   * An idempotency key of 1 to 64 bytes, such as an order number. Appends with the same key, also from other processes, add the
   * entries once and return the same indexes. Appends with a key are not ordered.
   */
  key?: string | Uint8Array | undefined;
  /**
   * An index that the log had when the key was created; store it with the key. With it, a retry that is so late that the log may
   * have forgotten the key fails with `FORGOTTEN/KEY`. Without it, such a retry is appended again.
   */
  mintedAt?: number | undefined;
}

export const APPEND_OPTIONS = {
  ...REQUEST_OPTIONS,
  type: validate.string,
  tags: validate.stringSet,
  table: validate.string,
  condition: validateCondition,
  conditions: (value: unknown, name: string) => validate.array(value, name, validateCondition),
  ack: validateAck,
  lease: validateAck,
  cancel: validateCancellation,
  lock: validateHeldLock,
  ...DUE,
  fence: validate.integer,
  key: validate.bytes,
  mintedAt: validate.integer,
};

type OwnedOptions = validate.Fields<typeof APPEND_OPTIONS>;

/** Rejects a guard that is present but undefined, as after a misspelt property: the append would be unconditional. */
export function rejectUndefined(options: unknown): void {
  if (!validate.isRecord(options)) return;
  for (const name of ["condition", "conditions", "expected", "ack", "lease", "cancel", "lock"]) {
    if (name in options && options[name] === undefined) throw new TypeError(`${name} is undefined: omit it, or give it a value`);
  }
}

export function validateAppendOptions(value: unknown): OwnedOptions {
  rejectUndefined(value);
  const options = validate.options(value, APPEND_OPTIONS);
  if (options.mintedAt !== undefined && options.key === undefined) throw new TypeError("mintedAt needs the option key");
  if (options.ack && options.lease) throw new TypeError("ack and lease exclude each other");
  return options;
}

/** An encoded append. */
export interface Encoded {
  request: AppendRequest;
  /** Approximate size in bytes. */
  size: number;
  /** The limit that it exceeds, if any. */
  excess: string | undefined;
}

function sizeOf(texts: readonly string[]): number {
  return texts.reduce((sum, text) => sum + Buffer.byteLength(text) + 8, 0);
}

function measure(entries: readonly OwnedEntry[]): { size: number; headers: number; tags: number } {
  const total = { size: 0, headers: 0, tags: 0 };
  for (const { payload, headers, type, tags } of entries) {
    total.size += payload.length + 64 + (type ? Buffer.byteLength(type) : 0) + (tags ? sizeOf(tags) : 0);
    total.tags += tags?.length ?? 0;
    if (!headers) continue;
    for (const header of Object.entries(headers)) {
      total.size += sizeOf(header);
      total.headers += 1;
    }
  }
  return total;
}

function excess(entries: number, { headers, tags, size }: ReturnType<typeof measure>): string | undefined {
  if (entries > MAX_ENTRIES) return `${entries} entries, and the limit is ${MAX_ENTRIES}`;
  if (headers > MAX_HEADERS) return `${headers} headers, and the limit is ${MAX_HEADERS}`;
  if (tags > MAX_TAGS) return `${tags} tags, and the limit is ${MAX_TAGS}`;
  return size > MAX_BYTES ? `about ${size} bytes, and the limit is 1 MiB` : undefined;
}

/** Returns their approximate size. */
function addConditions(request: AppendRequest, { condition, conditions = [] }: OwnedOptions): number {
  const all = condition ? [condition, ...conditions] : conditions;
  request.conditions = all.map(({ failIf, after, exact, retainedOnly }) => ({
    failIf: encodeQuery(failIf),
    ...(exact ? { version: after } : { after }),
    ...(retainedOnly && { retainedOnly }),
  }));
  const items = all.flatMap(({ failIf }) => (failIf === "all" ? [] : failIf));
  return sizeOf(items.flatMap((item) => [...item.types, ...item.tags, ...item.categories]));
}

/** It modifies `entries`, and the request owns them. */
export function encodeAppend(entries: OwnedEntry[], options: OwnedOptions): Encoded {
  const { type, tags, delay, at, condition, ack, cancel, lock, fence, key, mintedAt } = options;
  for (const entry of entries) {
    if ((delay !== undefined || at) && entry.delay === undefined && !entry.at) Object.assign(entry, { delay, at });
    if (type) entry.type ||= type;
    if (tags) entry.tags = [...new Set([...(entry.tags ?? []), ...tags])];
  }
  const total = measure(entries);
  const request: AppendRequest = { entries: entries.map(encodeEntry) };
  if (condition || options.conditions) total.size += addConditions(request, options);
  const jobs = ack ?? options.lease;
  if (jobs) {
    const receipts = jobs.map(({ receipt }) => receipt);
    request.ack = { queue: jobs[0]?.queue ?? "", receipts, keepLeases: !ack };
    total.size += sizeOf(receipts);
  }
  if (cancel) {
    request.cancel = cancel;
    total.size += sizeOf([cancel.queue]) + 8 * cancel.indexes.length;
  }
  if (lock) request.lock = { name: lock.name, token: lock.token };
  if (fence !== undefined) request.fence = fence;
  if (key) request.key = { key, mintedAt: mintedAt ?? null };
  if (options.table) request.table = options.table;
  total.size += (key?.length ?? 0) + (options.table?.length ?? 0);
  return { request, size: total.size + ITEM_BYTES * (total.tags + total.headers), excess: excess(entries.length, total) };
}
