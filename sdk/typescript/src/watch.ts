/** What the watches of locks and tables share. */
import type { Channel } from "./connect.js";
import { isReconnectable, isRetryable, SynodError } from "./errors.js";
import { Feed, FeedBuffer } from "./feed.js";
import { MAX_BACKOFF, MIN_BACKOFF } from "./retry.js";
import { sleep } from "./wait.js";
import type { Method, Request, Response } from "./wire/codec.js";

/** A feed that `produce` fills until it fails. */
export function startFeed<T>(
  channel: Channel,
  signal: AbortSignal | undefined,
  produce: (buffer: FeedBuffer<T>) => Promise<void>,
): Feed<T> {
  const buffer = new FeedBuffer<T>([signal, channel.context.closed]);
  const run = async (): Promise<void> => {
    channel.context.throwIfClosing();
    signal?.throwIfAborted();
    await produce(buffer);
  };
  run().catch((error: unknown) => buffer.fail(error));
  return new Feed(buffer);
}

/**
 * The messages of a stream that is opened again, with the result of `request`, when it breaks. It yields "stale" after each attempt
 * while the member is unreachable or has no leader. Throws final errors.
 */
export async function* follow<M extends Method>(
  channel: Channel,
  method: M,
  request: () => Request<M>,
  signal: AbortSignal,
): AsyncGenerator<Response<M> | "stale"> {
  let hasFailed = false;
  let shouldRetry = isRetryable;
  for (let backoff = MIN_BACKOFF; ; backoff = Math.min(backoff * 2, MAX_BACKOFF)) {
    const stream = channel.serverStream(method, request());
    let hasNoLeader = false;
    try {
      for (let message = await stream.next([signal]); message; message = await stream.next([signal])) {
        shouldRetry = isReconnectable;
        backoff = MIN_BACKOFF;
        hasFailed = false;
        yield message;
      }
    } catch (error) {
      if (!(error instanceof SynodError && shouldRetry(error))) throw error;
      hasNoLeader = error.reason === "NO_LEADER";
      backoff = Math.max(backoff, error.retryAfter ?? 0);
    } finally {
      stream.cancel();
    }
    // One broken stream is routine, as when a token is renewed.
    if (hasFailed || hasNoLeader) yield "stale";
    hasFailed = true;
    await sleep(backoff, [signal]);
  }
}
