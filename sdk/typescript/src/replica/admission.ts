/** The line in which proposals wait while a replica of an older release may be unable to apply them. */
import { toAppendError } from "../append/job.js";
import { deadlineError, SynodError } from "../errors.js";
import { Notifier, now } from "../wait.js";
import type { Link } from "./link.js";
import type { StatusTracker } from "./status.js";

/** A proposal, as far as its admission depends on it. */
export interface Candidate {
  type: string;
  tags: string[];
  deadline: number;
  signal: AbortSignal;
}

/** Admits one proposal at a time, so that a command that is admitted at once does not overtake an earlier one that has to wait. */
export class AdmissionLine {
  readonly #link: Link;
  readonly #status: StatusTracker;
  /** One notifier for each proposal, in the order of the calls. The first proposal is being admitted. */
  readonly #line = new Set<Notifier>();

  constructor(link: Link, status: StatusTracker) {
    this.#link = link;
    this.#status = status;
  }

  /** Whether a new proposal has to pass the line. That lasts until the line is empty, even if the member no longer asks for it. */
  get isNeeded(): boolean {
    return this.#status.needsAdmission || this.#line.size > 0;
  }

  /** Calls `append` with the remaining time, once the candidate is admitted. `append` must queue the command before it returns. */
  async pass<T>(candidate: Candidate, append: (timeout: number) => Promise<T>): Promise<T> {
    const turn = new Notifier();
    this.#line.add(turn);
    try {
      await this.#admit(candidate, turn);
      // The next proposal may continue while this append is in flight, so it is not awaited here.
      return append(Math.max(1, candidate.deadline - now()));
    } catch (error) {
      if (candidate.signal.aborted || !(error instanceof SynodError)) throw error;
      throw toAppendError({ kind: "notAppended", error });
    } finally {
      this.#line.delete(turn);
      const [first] = this.#line;
      first?.notify();
    }
  }

  async #admit({ type, tags, deadline, signal }: Candidate, turn: Notifier): Promise<void> {
    if (this.#line.size > 1 && !(await turn.wait([signal, this.#link.channel.context.closed], deadline - now()))) {
      throw deadlineError("an earlier proposal is still waiting until every replica can apply it");
    }
    if (this.#status.needsAdmission) await this.#link.admit(type, tags, deadline, signal);
  }
}
