/** How far a replica's state has come, who waits for it, and the results of its last commands. */
import type { ApplyOutcome } from "../state.js";
import { Notifier, now, type Signals } from "../wait.js";

/** The number of results that are retained for commands that are proposed again under their key. */
const RETAINED_RESULTS = 1_024;

/** A proposal whose result is awaited. */
export interface Proposal {
  /** The applied index at its start. */
  since: number;
  /** Cancels its append. */
  append: AbortController;
}

export class Progress {
  /** The pending proposals, the oldest first. */
  readonly proposals = new Set<Proposal>();
  /** The last index that the state includes. */
  applied: number;
  #holds = 0;
  readonly #becameReadable = new Notifier();
  /** The callers that wait for an index to be applied. */
  readonly #waiters = new Map<number, Notifier>();
  /** Ordered by index. */
  readonly #outcomes = new Map<number, ApplyOutcome>();

  constructor(applied: number) {
    this.applied = applied;
  }

  /** False while the state is being replaced, is damaged, or waits for the member's verdict on a skipped entry. */
  get isReadable(): boolean {
    return this.#holds === 0;
  }

  /** Makes queries wait until the matching `release`. A failure of the machine holds the state permanently. */
  hold(): void {
    this.#holds += 1;
  }

  release(): void {
    this.#holds -= 1;
    if (this.isReadable) this.#becameReadable.notify();
  }

  /** Sets the position, and wakes those who wait for an index up to it. The restore of an older checkpoint moves it back. */
  moveTo(index: number): void {
    const previous = this.applied;
    this.applied = index;
    const reached = index === previous + 1 ? [index] : [...this.#waiters.keys()].filter((awaited) => awaited <= index);
    for (const awaited of reached) {
      this.#waiters.get(awaited)?.notify();
      this.#waiters.delete(awaited);
    }
  }

  /** Counts an entry as applied, and retains its outcome for the proposer. */
  record(index: number, outcome: ApplyOutcome): void {
    this.#outcomes.set(index, outcome);
    this.moveTo(index);
  }

  /** Drops the results that are neither among the last nor can be a pending proposal's. */
  trim(): void {
    const [oldest] = this.proposals;
    for (const retained of this.#outcomes.keys()) {
      // The index of a pending proposal is not known here: any later result may be its own.
      if (this.#outcomes.size <= RETAINED_RESULTS || retained > (oldest?.since ?? Infinity)) break;
      this.#outcomes.delete(retained);
    }
  }

  outcomeAt(index: number): ApplyOutcome | undefined {
    return this.#outcomes.get(index);
  }

  /** Resolves to false at the deadline. */
  async waitUntilApplied(index: number, deadline: number, signals: Signals): Promise<boolean> {
    if (this.applied >= index) return true;
    const waiters = this.#waiters.get(index) ?? new Notifier();
    this.#waiters.set(index, waiters);
    return waiters.wait(signals, deadline - now());
  }

  /** Resolves to false at the deadline. The state may be held again before the caller continues. */
  async waitUntilReadable(deadline: number, signals: Signals): Promise<boolean> {
    return this.isReadable || this.#becameReadable.wait(signals, deadline - now());
  }
}
