/**
 * Groups of appends. A message costs far more than a small append, so the appends that wait share one. Each keeps its own sequence
 * number or key, and has its own outcome (docs: design/appends.md, "Groups of appends").
 */
import { fromFailure, transportError } from "../errors.js";
import { toNumber } from "../wire/codec.js";
import type { AppendOutcome, AppendRequest, AppendStreamRequest, AppendStreamResponse } from "../wire/messages.js";
import type { Attempt } from "./job.js";

const MAX_APPENDS = 256;
const MAX_BYTES = 256 << 10;
/** Each tag and header counts as this many more bytes, so `MAX_BYTES` also keeps their numbers within the member's limits. */
export const ITEM_BYTES = 32;
/** With this many messages in flight, appends wait for the next response, but at most for `LINGER` milliseconds. */
export const EAGER_GROUPS = 4;
export const LINGER = 1;

/** One attempt of an append. */
interface Part {
  request: AppendRequest;
  deadline: number;
  size: number;
}

/** A size for the fields of an append's conditions, receipts and cancellations, of which a group may have 2,048. */
function guardBytes({ ack, cancel, conditions }: AppendRequest): number {
  let fields = (ack?.receipts?.length ?? 0) + (cancel?.indexes?.length ?? 0);
  for (const { failIf } of conditions ?? []) {
    fields += 4;
    for (const { types, tags, categories } of failIf?.items ?? [])
      fields += 1 + (types?.length ?? 0) + (tags?.length ?? 0) + (categories?.length ?? 0);
  }
  return fields * (MAX_BYTES / 2_048);
}

/** The appends of each message, in order. */
export function* splitGroups<T extends Part>(appends: readonly T[], now: number): Generator<T[]> {
  let group: T[] = [];
  let size = 0;
  for (const append of appends) {
    const bytes = append.size + guardBytes(append.request);
    size += bytes;
    const first = group[0];
    // A group has the earliest deadline of its appends, which must not take much time from the others.
    const isApart = first && Math.abs(append.deadline - first.deadline) > (first.deadline - now) / 16;
    if (first && (group.length === MAX_APPENDS || size > MAX_BYTES || isApart)) {
      yield group;
      [group, size] = [[], bytes];
    }
    group.push(append);
  }
  if (group.length > 0) yield group;
}

export function encodeGroup(requestId: number, appends: readonly Part[], now: number): AppendStreamRequest {
  const deadline = Math.min(...appends.map((append) => append.deadline));
  const timeoutMs = Math.max(Math.floor(deadline - now), 1);
  return { requestId, timeoutMs, appends: appends.map(({ request }) => request) };
}

/** The outcome of one of the `count` appends of a message. */
export function attemptAt(response: AppendStreamResponse, position: number, count: number): Attempt {
  const { outcomes, failure = null } = response;
  if (outcomes?.length === count) return decodeOutcome(outcomes[position] ?? {});
  return decodeOutcome({ failure });
}

function decodeOutcome({ appended: wire, failure }: AppendOutcome): Attempt {
  if (failure) return { failed: fromFailure(failure) };
  if (!wire) return { lost: transportError("the member sent an unknown kind of response") };
  const appended = {
    firstIndex: toNumber(wire.firstIndex),
    lastIndex: toNumber(wire.lastIndex),
    duplicate: wire.duplicate ?? false,
  };
  return { appended };
}
