/** Durable named positions. */
import type { Channel } from "./connect.js";
import { CONSISTENCY_OPTIONS, type ConsistencyOptions, REQUEST_OPTIONS, type RequestOptions } from "./context.js";
import * as validate from "./validate.js";
import { fromMilliseconds, toMilliseconds, toNumber } from "./wire/codec.js";
import type * as wire from "./wire/messages.js";

/** A registered consumer. */
export interface Consumer {
  name: string;
  /** The last index that it has processed; 0 for none. */
  index: number;
  /** The number of entries after its position. */
  lag: number;
  /** Milliseconds of inactivity after which it is removed; undefined if it does not expire. */
  expiry: number | undefined;
}

/** The options of `Consumers.register`. */
export interface RegisterOptions extends RequestOptions {
  /** The last processed index. By default a new consumer starts at the first retained entry, and an existing one stays. */
  index?: number | undefined;
  /** Milliseconds of inactivity after which it is removed: at least 10,000, or 0 for never. */
  expiry?: number | undefined;
}

const REGISTER_OPTIONS = { ...REQUEST_OPTIONS, index: validate.integer, expiry: validate.integer };

/**
 * Durable named positions in the log, the same at every member. The log is never trimmed past the slowest consumer. All
 * requests are idempotent, and are retried until their timeout.
 */
export class Consumers {
  readonly #channel: Channel;

  /** @internal */
  constructor(channel: Channel) {
    this.#channel = channel;
  }

  /** Registers a consumer, or moves an existing one forward to `index`. Returns its position: continue after it. */
  async register(name: string, options?: RegisterOptions): Promise<{ index: number; created: boolean }> {
    const { index = null, expiry, ...rest } = validate.options(options, REGISTER_OPTIONS);
    const request = {
      name: validate.string(name, "name"),
      index,
      expiry: expiry === undefined ? null : fromMilliseconds(expiry),
    };
    const response = await this.#channel.request("Consumers/RegisterConsumer", request, rest);
    return { index: toNumber(response.index), created: response.created ?? false };
  }

  /** Records that the consumer has processed every entry up to `index`. Returns its position, which may be higher. */
  advance(name: string, index: number, options?: RequestOptions): Promise<number> {
    return this.#move("Consumers/AdvanceConsumer", name, index, options);
  }

  /** Moves the consumer to any position, also back: it continues after `index`. */
  seek(name: string, index: number, options?: RequestOptions): Promise<number> {
    return this.#move("Consumers/SeekConsumer", name, index, options);
  }

  async #move(
    method: "Consumers/AdvanceConsumer" | "Consumers/SeekConsumer",
    name: string,
    index: number,
    options: unknown,
  ): Promise<number> {
    const request = { name: validate.string(name, "name"), index: validate.integer(index, "index") };
    return toNumber((await this.#channel.request(method, request, validate.options(options, REQUEST_OPTIONS))).index);
  }

  /** Deletes the consumer, if it exists. The log may then be trimmed past it. */
  async delete(name: string, options?: RequestOptions): Promise<void> {
    const request = { name: validate.string(name, "name") };
    await this.#channel.request("Consumers/DeleteConsumer", request, validate.options(options, REQUEST_OPTIONS));
  }

  /** Returns one consumer. Fails with `NOT_FOUND/CONSUMER` if it is not registered. */
  async get(name: string, options?: ConsistencyOptions): Promise<Consumer> {
    const { consistency, ...rest } = validate.options(options, CONSISTENCY_OPTIONS);
    const request = { name: validate.string(name, "name"), consistency: this.#channel.context.encodeConsistency(consistency) };
    return decodeConsumer((await this.#channel.request("Consumers/GetConsumer", request, rest)).consumer ?? {});
  }

  /** Returns all consumers, ordered by name. */
  async list(options?: ConsistencyOptions): Promise<Consumer[]> {
    const { consistency, ...rest } = validate.options(options, CONSISTENCY_OPTIONS);
    const request = { consistency: this.#channel.context.encodeConsistency(consistency) };
    return ((await this.#channel.request("Consumers/ListConsumers", request, rest)).consumers ?? []).map(decodeConsumer);
  }
}

function decodeConsumer({ name, index, lag, expiry }: wire.Consumer): Consumer {
  return { name: name ?? "", index: toNumber(index), lag: toNumber(lag), expiry: expiry ? toMilliseconds(expiry) : undefined };
}
