/** Whether the member leads. */
import { isDeepStrictEqual } from "node:util";
import type { Channel } from "./connect.js";
import { isReconnectable, isRetryable, SynodError } from "./errors.js";
import { Feed, FeedBuffer } from "./feed.js";
import { MAX_BACKOFF, MIN_BACKOFF } from "./retry.js";
import * as validate from "./validate.js";
import { sleep } from "./wait.js";
import { field, toId, toNumber } from "./wire/codec.js";
import type { WatchRoleResponse } from "./wire/messages.js";

/** Whether the client's member leads. */
export interface Leadership {
  /** Whether its application may act as the leader, under this epoch. It is false while the member is unreachable. */
  leads: boolean;
  /** The newest leadership that the member has applied; it only grows. A leader passes it as the `fence` of its appends. */
  fencingEpoch: number;
  /** The id of the leader, if it is known. */
  leader: string | undefined;
  /** The member serves this client through its client port, so it never leads. It is false while the member is unreachable. */
  remote: boolean;
}

/** The member's role, now and after each change. A slow reader gets the current role, not the ones that it missed. */
export type RoleWatch = Feed<Leadership>;

/** The role after a response, or after a broken stream if there is none. */
export function nextRole(previous: Leadership | undefined, response: WatchRoleResponse | undefined): Leadership {
  const leads = response?.leads ?? false;
  // A member that has just restarted reports an older epoch at first. A leader always reports its own.
  const fencingEpoch = Math.max(toNumber(response?.fencingEpoch), leads ? 0 : (previous?.fencingEpoch ?? 0));
  return { leads, fencingEpoch, leader: toId(field(response, "leader")), remote: response?.remote ?? false };
}

export function watchRole(channel: Channel, options: unknown): RoleWatch {
  const { signal } = validate.options(options, { signal: validate.abortSignal });
  const buffer = new FeedBuffer<Leadership>([signal, channel.context.closed]);
  receiveRoles(channel, buffer, signal).catch((error: unknown) => {
    buffer.clear();
    buffer.fail(error);
  });
  return new Feed(buffer);
}

async function receiveRoles(channel: Channel, buffer: FeedBuffer<Leadership>, signal: AbortSignal | undefined): Promise<void> {
  channel.context.throwIfClosing();
  signal?.throwIfAborted();
  const signals = [buffer.signal];
  let role: Leadership | undefined;
  const publish = (response?: WatchRoleResponse): void => {
    const next = nextRole(role, response);
    if (isDeepStrictEqual(next, role)) return;
    role = next;
    buffer.clear();
    buffer.push([{ ...next }]);
  };
  let shouldRetry = isRetryable;
  for (let backoff = MIN_BACKOFF; ; backoff = Math.min(backoff * 2, MAX_BACKOFF)) {
    const stream = channel.serverStream("Cluster/WatchRole", {});
    try {
      for (let response = await stream.next(signals); response; response = await stream.next(signals)) {
        shouldRetry = isReconnectable;
        backoff = MIN_BACKOFF;
        publish(response);
      }
    } catch (error) {
      if (!(error instanceof SynodError && shouldRetry(error))) throw error;
    } finally {
      stream.cancel();
    }
    publish();
    await sleep(backoff, signals);
  }
}
