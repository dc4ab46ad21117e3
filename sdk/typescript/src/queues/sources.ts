import { randomUUID } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import type { Channel } from "../connect.js";
import { withdraw } from "../retry.js";
import * as validate from "../validate.js";
import { fromMilliseconds } from "../wire/codec.js";
import type * as wire from "../wire/messages.js";
import { WORKER_NAME } from "./job.js";

const MAX_QUEUES = 256;
const validateWeight = validate.countUpTo(2 ** 32 - 1);

/** For each client, by the name of a queue: the union of the queries with which the client has created it. Its claims carry that. */
const DECLARATIONS = new WeakMap<Channel["context"], Map<string, wire.Query>>();

/** What the channel's client has declared. */
export function declarationsOf({ context }: Channel): Map<string, wire.Query> {
  const declarations = DECLARATIONS.get(context) ?? new Map<string, wire.Query>();
  DECLARATIONS.set(context, declarations);
  return declarations;
}

/** Adds to what the client has declared for this queue, as a creation adds to the queue's query. */
export function declare(channel: Channel, queue: string, added: wire.Query): void {
  const declarations = declarationsOf(channel);
  const [former, items] = [(declarations.get(queue) ?? added).items ?? [], added.items ?? []];
  const fresh = items.filter((item) => !former.some((other) => isDeepStrictEqual(item, other)));
  // A query without items matches everything.
  declarations.set(queue, { items: former.length > 0 && items.length > 0 ? [...former, ...fresh] : [] });
}

/** A validated copy of names in the order of their priority, or of weights by name. */
export class ClaimSources {
  readonly names: string;
  readonly #queues: string[];
  readonly #weights: number[];
  readonly #declarations: Map<string, wire.Query>;

  constructor(channel: Channel, given: unknown) {
    this.#declarations = declarationsOf(channel);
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
    const queries = this.#declarations.size > 0 ? this.#queues.map((name) => this.#declarations.get(name) ?? {}) : [];
    return { queues: this.#queues, queries, weights: this.#weights, max, wait: fromMilliseconds(wait), worker: WORKER_NAME };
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
