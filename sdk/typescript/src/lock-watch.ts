/** The watch of the locks with a prefix. */
import type { Channel } from "./connect.js";
import type { Feed } from "./feed.js";
import { decodeLock, type LockInfo } from "./lock.js";
import * as validate from "./validate.js";
import { follow, startFeed } from "./watch.js";

/** What a copy of the holders of many locks needs to be current. */
export class LockUpdate {
  /** Discard the copy first, because `locks` are all holders. */
  readonly reset: boolean;
  /** Holders that have arrived, changed their values or ended, in this order. */
  readonly locks: LockInfo[];
  /** The member is unreachable or cut off from the leader, so the copy may be out of date until the next update. */
  readonly stale: boolean;

  /** @internal */
  constructor(reset: boolean, locks: LockInfo[], stale = false) {
    this.reset = reset;
    this.locks = locks;
    this.stale = stale;
  }

  /** Updates a copy of the holders, by the names of their locks. */
  applyTo(holders: Map<string, LockInfo>): void {
    if (this.reset) holders.clear();
    for (const lock of this.locks) {
      if (lock.ended) holders.delete(lock.name);
      else holders.set(lock.name, lock);
    }
  }
}

/** All holders, then each arrival and end. Whenever changes may have been missed, it has all holders again. */
export type LocksWatch = Feed<LockUpdate>;

export function watchLocks(channel: Channel, options: unknown): LocksWatch {
  const { prefix = "", signal } = validate.options(options, { prefix: validate.string, signal: validate.abortSignal });
  return startFeed(channel, signal, async (buffer) => {
    // The holders so far, while a list is incomplete.
    let snapshot: Map<string, LockInfo> | undefined;
    let isCurrent = false;
    for await (const message of follow(channel, "Locks/WatchLocks", () => ({ prefix }), buffer.signal)) {
      if (message === "stale") {
        if (isCurrent) buffer.push([new LockUpdate(false, [], true)]);
        isCurrent = false;
        continue;
      }
      const changes = (message.changes ?? []).map(({ lock, ended }) => ({ ...decodeLock(lock ?? {}), ended: ended ?? false }));
      let update = new LockUpdate(false, changes);
      if (message.restart) snapshot = new Map();
      if (snapshot) {
        update.applyTo(snapshot);
        if (!message.complete) continue;
        update = new LockUpdate(true, [...snapshot.values()]);
        snapshot = undefined;
        isCurrent = true;
      }
      if (update.reset || changes.length > 0) buffer.push([update]);
      await buffer.writable();
    }
  });
}
