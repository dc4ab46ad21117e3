import { randomUUID } from "node:crypto";
import type { Channel } from "../connect.js";
import { withdraw } from "../retry.js";
import * as validate from "../validate.js";
import { fromMilliseconds } from "../wire/codec.js";
import type * as wire from "../wire/messages.js";
import { WORKER_NAME } from "./job.js";

const MAX_QUEUES = 256;
const validateWeight = validate.countUpTo(2 ** 32 - 1);

/** A validated copy of names in the order of their priority, or of weights by name. */
export class ClaimSources {
  readonly names: string;
  readonly #queues: string[];
  readonly #weights: number[];

  constructor(given: unknown) {
    const weights = validate.isRecord(given) ? given : undefined;
    const names = validate.array(weights ? Object.keys(weights) : given, "queues", validate.string);
    if (new Set(names).size !== names.length || names.length === 0 || names.length > MAX_QUEUES) {
      throw new RangeError(`queues must have 1 to ${MAX_QUEUES} different names`);
    }
    this.#queues = names;
    this.#weights = weights ? names.map((name) => validateWeight(weights[name], `the weight of ${name}`)) : [];
    this.names = names.join(", ");
  }

  request(max: number, wait: number): wire.ClaimRequest {
    return { queues: this.#queues, weights: this.#weights, max, wait: fromMilliseconds(wait), worker: WORKER_NAME };
  }
}

/** The requests that share an id, so that a retry gets the jobs of a lost response. */
export class Claim {
  readonly #sources: ClaimSources;
  #id = randomUUID();
  /** The number of requests that got no response. */
  #unanswered = 0;

  constructor(sources: ClaimSources) {
    this.#sources = sources;
  }

  request(max: number, wait: number): wire.ClaimRequest {
    this.#unanswered += 1;
    return { ...this.#sources.request(max, wait), id: this.#id };
  }

  noteResponse(response: wire.ClaimResponse): void {
    this.#unanswered -= 1;
    if (response.idUsed) [this.#id, this.#unanswered] = [randomUUID(), 0];
  }

  /** Gives back the jobs of a lost response. */
  async close(channel: Channel): Promise<void> {
    if (this.#unanswered > 0) await withdraw(channel.request("Queues/Claim", { ...this.request(0, 0), cancel: true }, {}));
  }
}
