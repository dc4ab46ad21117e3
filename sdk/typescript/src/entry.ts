/** Entries, as they are read and as they are appended. */
import { types } from "node:util";
import * as validate from "./validate.js";
import { toDate, toNumber } from "./wire/codec.js";
import type * as wire from "./wire/messages.js";

/** The headers of an entry: strings by name. */
export type Headers = Readonly<Record<string, string>>;

/** The type and the tags of an entry. */
export interface Labels {
  /** What happened, such as "withdrawn": at most 255 bytes. */
  type?: string | undefined;
  /** The streams that it belongs to, such as "account-17": at most 64, each 1 to 255 bytes. */
  tags?: readonly string[] | undefined;
}

const LABELS = { type: validate.string, tags: validate.stringSet };

/** One entry of the log. */
export class Entry {
  /** Its position: from 1, without gaps. */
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
  /** When it was proposed, by the wall clock of the leader, and never before the previous entry. */
  readonly time: Date | undefined;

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
}

/** An entry of a response. It bypasses the constructor, which would copy the payload. */
export function decodeEntry({ index, payload, headers, type, tags, grant, time }: wire.Entry): Entry {
  const entry = Object.create(Entry.prototype);
  entry.index = toNumber(index);
  // An empty payload is not on the wire.
  entry.payload = payload?.length ? payload : Buffer.alloc(0);
  entry.headers = headers ?? {};
  entry.type = type ?? "";
  entry.tags = tags ?? [];
  entry.grant = grant ?? "";
  entry.time = time ? toDate(time) : undefined;
  return entry;
}

/** An entry to append: a string (as UTF-8), bytes, or either with up to 32 headers, a type and tags. */
export type NewEntry = string | Uint8Array | ({ payload: string | Uint8Array; headers?: Headers | undefined } & Labels);

/** A validated copy of a NewEntry. */
export interface OwnedEntry {
  payload: Buffer;
  headers?: Headers;
  type?: string;
  tags?: string[];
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

export function validateEntry(value: unknown, name: string): OwnedEntry {
  if (typeof value === "string" || types.isUint8Array(value)) return { payload: validate.bytes(value, name) };
  if (value instanceof Entry)
    return validateEntry({ payload: value.payload, headers: value.headers, type: value.type, tags: value.tags }, name);
  if (!validate.isRecord(value) || !("payload" in value)) {
    throw validate.wrongType(name, "a string, a Uint8Array or { payload, headers, type, tags }", value);
  }
  const { payload, ...rest } = validate.fields(value, name, { payload: validate.bytes, headers: validateHeaders, ...LABELS });
  return { payload: payload ?? validate.bytes(payload, `${name}.payload`), ...rest };
}
