/** The status of a replica, from the member's messages and the state of the stream. */
import { messageOf, warn } from "../errors.js";
import { Notifier, timer } from "../wait.js";
import { toNumber } from "../wire/codec.js";
import type * as wire from "../wire/messages.js";

/**
 * Whether a replica's state is up to date.
 * - `catching_up`: it is still applying the entries from before its start. It never returns to this status once it was current.
 * - `current`: it has caught up, and gets new commands as they are appended.
 * - `cut_off`: it may be missing commands, because it has lost its member, or the member has lost the leader.
 */
export type ReplicaStatus = "catching_up" | "current" | "cut_off";

export type StatusListener = (status: ReplicaStatus) => unknown;

/** Milliseconds for which the stream may be down before the status changes, so that a quick reconnection goes unnoticed. */
const CUT_OFF_DELAY = 2_000;

export class StatusTracker {
  readonly changed = new Notifier();
  value: ReplicaStatus = "catching_up";
  /** The index of the machine's newest checkpoint. */
  checkpoint = 0;
  needsAdmission = false;
  readonly #listener: StatusListener | undefined;
  #hasCaughtUp = false;
  #isMemberCutOff = false;
  /** Set from a failure of the stream until the next message. */
  #outage: NodeJS.Timeout | undefined;

  constructor(listener: StatusListener | undefined) {
    this.#listener = listener;
  }

  /** Takes a status from the member, which also ends an outage. */
  received({ caughtUp, cutOff, checkpoint, needsAdmission, warning }: wire.ReplicaStatus): void {
    if (warning) warn(warning);
    this.checkpoint = toNumber(checkpoint);
    this.needsAdmission = needsAdmission ?? false;
    this.#hasCaughtUp ||= caughtUp ?? false;
    this.#isMemberCutOff = cutOff ?? false;
    this.#endOutage();
  }

  disconnected(): void {
    this.#outage ??= timer(CUT_OFF_DELAY, () => this.#publish("cut_off"));
  }

  connected(): void {
    if (this.#outage) this.#endOutage();
  }

  close(): void {
    clearTimeout(this.#outage);
  }

  #endOutage(): void {
    clearTimeout(this.#outage);
    this.#outage = undefined;
    if (this.#isMemberCutOff) this.#publish("cut_off");
    else this.#publish(this.#hasCaughtUp ? "current" : "catching_up");
  }

  /** Calls the listener outside of the follower, so that it can neither re-enter nor break it. */
  #publish(status: ReplicaStatus): void {
    if (status === this.value) return;
    this.value = status;
    this.changed.notify();
    Promise.resolve(status)
      .then(this.#listener)
      .catch((error: unknown) => warn(`a status listener failed: ${messageOf(error)}`));
  }
}
