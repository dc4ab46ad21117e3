/** Listing streams and types. */
import type { Channel } from "./connect.js";
import { CONSISTENCY_OPTIONS, type ConsistencyOptions } from "./context.js";
import { CompactedError } from "./errors.js";
import * as validate from "./validate.js";
import { toDate, toNumber } from "./wire/codec.js";

/** The maximum number of names in a page. */
const PAGE_NAMES = 1_000;

/** The options of `Client.streams`. The timeout applies to each page. */
export interface ListOptions extends ConsistencyOptions {
  /** List only the streams of this category, such as "order". An empty name is a RangeError. */
  category?: string | undefined;
  /** List the names after this one. To continue a list, pass its last name. */
  after?: string | undefined;
  /** The maximum number of streams; by default all. A shorter list is complete. */
  limit?: number | undefined;
}

/** A stream that has entries. */
export interface StreamInfo {
  /** Its tag. */
  name: string;
  /** The index of its last entry. */
  version: number;
  /** The time of that entry. */
  time: Date;
}

const LIST_OPTIONS = { ...CONSISTENCY_OPTIONS, category: validate.string, after: validate.string, limit: validate.integer };

/** Begins again once if the log has removed a part of the state that the first page showed. */
export function listAtOneIndex<T>(list: () => Promise<T[]>): Promise<T[]> {
  return list().catch((error: unknown) => {
    if (error instanceof CompactedError) return list();
    throw error;
  });
}

export async function listStreams(channel: Channel, given: unknown): Promise<StreamInfo[]> {
  const options = validate.options(given, LIST_OPTIONS);
  return await listAtOneIndex(() => streamPages(channel, options));
}

async function streamPages(channel: Channel, options: ListOptions): Promise<StreamInfo[]> {
  const { category, after = "", limit = Infinity, consistency, ...rest } = options;
  if (category === "") throw new RangeError("category must not be empty: omit it to list all streams");
  const request = {
    category: category ?? "",
    after,
    limit,
    position: "",
    consistency: channel.context.encodeConsistency(consistency),
  };
  const streams: StreamInfo[] = [];
  while (streams.length < limit) {
    request.limit = Math.min(limit - streams.length, PAGE_NAMES);
    const page = await channel.request("Log/ListStreams", request, rest);
    for (const { name, version, time } of page.streams ?? []) {
      channel.context.observeIndex(toNumber(version));
      streams.push({ name: name ?? "", version: toNumber(version), time: toDate(time ?? {}) });
    }
    if (!page.next) break;
    request.after = page.next;
    request.position = page.position ?? "";
  }
  return streams;
}

export async function listTypes(channel: Channel, given: unknown): Promise<string[]> {
  const { consistency, ...rest } = validate.options(given, CONSISTENCY_OPTIONS);
  const request = { after: "", limit: PAGE_NAMES, consistency: channel.context.encodeConsistency(consistency) };
  const types: string[] = [];
  do {
    const page = await channel.request("Log/ListTypes", request, rest);
    types.push(...(page.types ?? []));
    request.after = page.next ?? "";
  } while (request.after);
  return types;
}
