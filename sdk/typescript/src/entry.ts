/** Entries, as they are read and as they are appended. */
import { types } from "node:util";
import * as validate from "./validate.js";
import { fromMilliseconds, toDate, toNumber } from "./wire/codec.js";
import type * as wire from "./wire/messages.js";

/** The headers of an entry: strings by name. */
export type Headers = Readonly<Record<string, string>>;

/** The type and the tags of an entry. */
export interface Labels {
  /** What happened, such as "withdrawn": at most 255 bytes. */
  type?: string | undefined;
  /** The streams that it belongs to, such as "account:17": at most 64, each 1 to 255 bytes. */
  tags?: readonly string[] | undefined;
}

const LABELS = { type: validate.string, tags: validate.stringSet };

/** When queues may deliver an entry; by default at once. Readers see it at once in any case. */
export interface Due {
  /** Milliseconds after the append, up to 100 years. */
  delay?: number | undefined;
  /** A time from 1970 to 2199, instead of `delay`. A time in the past means at once. */
  at?: Date | undefined;
}

export const DUE = { delay: validate.longDuration, at: validate.date };

/** How an entry ends its stream: by `EventStream.delete`, or because it has expired by its retention rule. */
export type Tombstone = "delete" | "erase" | "idle";

/** By their numbers in `synod.v1.Tombstone`. */
const TOMBSTONES = [undefined, "delete", "erase", "idle"] as const;

/** One entry of the log. */
export class Entry {
  /** Its position: from 1. Removed entries leave gaps. */
  readonly index: number;
  /** The appended bytes. They share memory with neighbouring entries: copy what you retain for long. */
  readonly payload: Buffer;
  readonly headers: Headers;
  /** What happened; empty if it has no type. */
  readonly type: string;
  /** The streams that it belongs to, sorted. */
  readonly tags: readonly string[];
  /** The grant that appended it; empty if it came through a member's own socket. */
  readonly grant: string = "";
  /** Set if it ends the stream of its only tag. It has no payload then. */
  readonly tombstone: Tombstone | undefined = undefined;
  /** Whether one of its streams was erased, so that it has lost its payload and headers. */
  readonly redacted: boolean = false;
  /** Whether the log has appended it for itself. Only raw reads, and queries for its type, return it. */
  readonly system: boolean = false;
  /** Whether it reports that an erasure has redacted earlier entries of the stream in `tags`. Only raw reads return it. */
  readonly redactionMarker: boolean = false;
  /** When it was proposed, by the wall clock of the leader, and never before the previous entry. */
  readonly time: Date | undefined;
  /** When queues may deliver it; undefined if it has no delay. */
  readonly dueTime: Date | undefined = undefined;

  /** Creates an entry, for the unit tests of a state machine. */
  constructor(index: number, payload: string | Uint8Array, headers: Headers = {}, time?: Date, labels: Labels = {}) {
    const { type = "", tags = [] } = validate.fields(labels, "labels", LABELS);
    this.type = type;
    this.tags = tags.sort();
    this.index = validate.positiveInteger(index, "index");
    this.payload = validate.bytes(payload, "payload");
    this.headers = validateHeaders(headers, "headers");
    this.time = time === undefined ? undefined : validate.date(time, "time");
  }

  /** The payload as UTF-8. Invalid sequences become U+FFFD. */
  get text(): string {
    return this.payload.toString();
  }

  /** Its tag of a category: "order:17" for "order". Of several, it is the first in sorted order. */
  tagOf(category: string): string | undefined {
    return this.tags.find((tag) => tag.startsWith(category) && tag.indexOf(":") === category.length);
  }

  /** Like `tagOf`, without the category: "17" for "order". */
  idOf(category: string): string | undefined {
    return this.tagOf(category)?.slice(category.length + 1);
  }
}

/** An entry of a response. It bypasses the constructor, which would copy the payload. */
export function decodeEntry(message: wire.Entry): Entry {
  const { index, payload, headers, type, tags, grant, tombstone, redacted, system, time, dueTime } = message;
  const entry = Object.create(Entry.prototype);
  entry.index = toNumber(index);
  // An empty payload is not on the wire.
  entry.payload = payload?.length ? payload : Buffer.alloc(0);
  entry.headers = headers ?? {};
  entry.type = type ?? "";
  entry.tags = tags ?? [];
  entry.grant = grant ?? "";
  entry.tombstone = TOMBSTONES[tombstone ?? 0];
  entry.redacted = redacted ?? false;
  entry.system = system ?? false;
  entry.redactionMarker = message.redactionMarker ?? false;
  entry.time = time ? toDate(time) : undefined;
  entry.dueTime = dueTime ? toDate(dueTime) : undefined;
  return entry;
}

/**
 * An entry to append: a string (as UTF-8), bytes, or either with up to 32 headers, a type and tags. With `tombstone`, it has one
 * tag and an empty payload, and deletes that stream: see `EventStream.delete`.
 */
export type NewEntry =
  | string
  | Uint8Array
  | ({ payload: string | Uint8Array; headers?: Headers | undefined; tombstone?: Tombstone | undefined } & Labels & Due);

/** A validated copy of a NewEntry. */
export interface OwnedEntry extends Due {
  payload: Buffer;
  headers?: Headers;
  type?: string;
  tags?: string[];
  tombstone?: Tombstone;
}

export function encodeEntry(entry: OwnedEntry): wire.NewEntry {
  const ordinary: Omit<OwnedEntry, "tombstone" | keyof Due> = entry;
  const { tombstone, delay, at } = entry;
  if (!tombstone && delay === undefined && !at) return ordinary;
  if (delay !== undefined && at) throw new TypeError("delay and at exclude each other");
  return {
    ...ordinary,
    tombstone: TOMBSTONES.indexOf(tombstone),
    delay: delay === undefined ? null : fromMilliseconds(delay),
    dueTime: at ? fromMilliseconds(at.getTime()) : null,
  };
}

function validateTombstone(value: unknown, name: string): Tombstone {
  if (value !== "delete" && value !== "erase") throw validate.wrongType(name, '"delete" or "erase"', value);
  return value;
}

function validateHeaders(value: unknown, name: string): Headers {
  if (!validate.isRecord(value)) throw validate.wrongType(name, "a plain object of strings", value);
  return Object.fromEntries(
    Object.entries(value).map(([key, text]) => [
      validate.string(key, `a name in ${name}`),
      validate.string(text, `${name}["${key}"]`),
    ]),
  );
}

const ENTRY_FIELDS = { payload: validate.bytes, headers: validateHeaders, tombstone: validateTombstone, ...LABELS, ...DUE };

export function validateEntry(value: unknown, name: string): OwnedEntry {
  if (typeof value === "string" || types.isUint8Array(value)) return { payload: validate.bytes(value, name) };
  if (value instanceof Entry) {
    const { payload, headers, type, tags, tombstone, dueTime } = value;
    return validateEntry({ payload, headers, type, tags, tombstone, at: dueTime }, name);
  }
  if (!validate.isRecord(value) || !("payload" in value)) {
    throw validate.wrongType(name, "a string, a Uint8Array or { payload, headers, type, tags }", value);
  }
  const { payload, ...rest } = validate.fields(value, name, ENTRY_FIELDS);
  return { payload: payload ?? validate.bytes(payload, `${name}.payload`), ...rest };
}
