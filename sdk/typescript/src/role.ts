/** Whether the member leads. */
import type { Channel, Incoming } from "./connect.js";
import { isResumable, type SynodError } from "./errors.js";
import { FIRST_PAUSE, LONGEST_PAUSE, sleep } from "./retry.js";
import { field, toId, toNumber } from "./wire/codec.js";
import type { WatchRoleResponse } from "./wire/messages.js";

/** Whether the member that a client speaks to leads. */
export interface Leadership {
  /** It leads: its application may act as the one that does, under this epoch. False also while the member does not answer. */
  leads: boolean;
  /** The newest leadership that the member has applied. In one log it only grows. The `fence` of a leader's appends. */
  fencingEpoch: number;
  /** The id of the leader, if it is known. */
  leader: string | undefined;
}

/** The role now, and whenever it changes. After a cut it says that the member does not lead, and asks again. */
export async function* watchRole(channel: Channel, signal?: AbortSignal): AsyncGenerator<Leadership, never, undefined> {
  let last: Leadership | undefined;
  let stream: Incoming<WatchRoleResponse> | undefined;
  let pause = FIRST_PAUSE;
  const isNews = (now: Leadership): boolean => {
    const before = last;
    last = now;
    return before?.leads !== now.leads || before.fencingEpoch !== now.fencingEpoch || before.leader !== now.leader;
  };
  try {
    for (;;) {
      let answer: WatchRoleResponse | undefined;
      try {
        signal?.throwIfAborted();
        stream ??= channel.listen("Cluster/WatchRole", {});
        answer = await stream.next(signal);
      } catch (error) {
        signal?.throwIfAborted();
        // A member that takes no part yet, or not any more, does not lead.
        if (!isResumable(error as SynodError) && (error as SynodError).reason !== "NOT_ACTIVE") throw error;
      }
      // A member that has just started has applied less at first.
      // A leader keeps its own epoch: a lower one means that the log was replaced.
      const floor = answer?.leads ? 0 : (last?.fencingEpoch ?? 0);
      const fencingEpoch = Math.max(toNumber(answer?.fencingEpoch), floor);
      const role = { leads: answer?.leads ?? false, fencingEpoch, leader: toId(field(answer, "leader")) };
      if (isNews(role)) yield role;
      if (answer) {
        pause = FIRST_PAUSE;
      } else {
        stream?.cancel();
        stream = undefined;
        await sleep(pause, signal);
        pause = Math.min(pause * 2, LONGEST_PAUSE);
      }
    }
  } finally {
    stream?.cancel();
  }
}
