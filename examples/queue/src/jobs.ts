// The jobs of the queue, the same at every replica: what each command does to them.
import { EventEmitter } from "node:events";
import type { Entry } from "@synod/client";
import { InvalidEntryError, type StateMachine } from "@synod/client/machine";

/** How long a claim lasts if it is not renewed, in milliseconds. */
export const CLAIM = 3_000;
/** Results that are retained; beyond that the oldest is forgotten. */
const RETAINED = 10_000;

/** A job that a worker has claimed. The claim's number is higher than that of every earlier claim. */
export type Claimed = { id: number; work: string; claim: number };
export type Result = { worker: string; result: string } | { worker: string; error: string };
export type Command =
  | { do: "add"; work: string }
  | { do: "claim"; worker: string }
  | { do: "renew"; id: number; claim: number }
  | { do: "finish"; id: number; claim: number; result: Result };

type Job = { work: string; claim: number; until: number };

/** Any program can append anything. Every replica skips an entry that is not a command. */
function parse({ text }: Entry): Command {
  try {
    const command = JSON.parse(text);
    const { work, worker, id, claim, result } = command;
    const hasClaim = Number.isInteger(id) && Number.isInteger(claim);
    const hasResult = typeof result?.worker === "string" && typeof (result.result ?? result.error) === "string";
    if (command.do === "add" && typeof work === "string") return command;
    if (command.do === "claim" && typeof worker === "string") return command;
    if (command.do === "renew" && hasClaim) return command;
    if (command.do === "finish" && hasClaim && hasResult) return command;
  } catch {}
  throw new InvalidEntryError("expected an add, claim, renew or finish command in JSON");
}

/** It emits `free` when there may be a job to claim, and `done` with the job's id when one is done. */
export class Jobs extends EventEmitter<{ free: []; done: [id: number] }> implements StateMachine {
  /** Those that are not done, by id. */
  #open = new Map<number, Job>();
  #results = new Map<number, Result>();

  apply(entry: Entry): number | Claimed | boolean | undefined {
    const command = parse(entry);
    // The log's own time: all replicas see a claim run out at the same entry.
    const now = entry.time?.getTime() ?? 0;
    if (command.do === "add") {
      this.#open.set(entry.index, { work: command.work, claim: 0, until: 0 });
      this.emit("free");
      return entry.index;
    }
    if (command.do === "claim") {
      for (const [id, job] of this.#open) {
        if (job.until > now) continue;
        Object.assign(job, { claim: entry.index, until: now + CLAIM });
        return { id, work: job.work, claim: entry.index };
      }
      return undefined;
    }
    const job = this.#open.get(command.id);
    // The claim has run out, and another worker has the job or has done it.
    if (job?.claim !== command.claim) return false;
    if (command.do === "renew") job.until = now + CLAIM;
    else this.#finish(command.id, command.result);
    return true;
  }

  #finish(id: number, result: Result): void {
    this.#open.delete(id);
    this.#results.set(id, result);
    const [oldest] = this.#results.keys();
    if (this.#results.size > RETAINED && oldest !== undefined) this.#results.delete(oldest);
    this.emit("done", id);
  }

  /** When the next job is free, in milliseconds since 1970: in the past if one is free now. */
  get freeAt(): number {
    let first = Infinity;
    for (const { until } of this.#open.values()) first = Math.min(first, until);
    return first;
  }

  resultOf(id: number): Result | undefined {
    return this.#results.get(id);
  }

  snapshot(): string {
    return JSON.stringify([[...this.#open], [...this.#results]]);
  }

  restore(state: Buffer): void {
    const [open, results] = JSON.parse(state.toString()) as [[number, Job][], [number, Result][]];
    [this.#open, this.#results] = [new Map(open), new Map(results)];
    this.emit("free");
    for (const id of this.#results.keys()) this.emit("done", id);
  }
}
