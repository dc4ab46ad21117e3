/** Schedules: entries that the log appends by a cron expression. */
import type { Channel } from "./connect.js";
import { CONSISTENCY_OPTIONS, type ConsistencyOptions, REQUEST_OPTIONS, type RequestOptions } from "./context.js";
import { decodeEntry, type Entry, encodeEntry, type NewEntry, validateEntry } from "./entry.js";
import * as validate from "./validate.js";
import { toDate, toNumber } from "./wire/codec.js";
import type * as wire from "./wire/messages.js";

/** Which of the ticks that are more than a minute late are appended: none, one in place of all, or all. */
export type MissedTicks = "skip" | "once" | "all";

/** By their numbers in `synod.v1.MissedTicks`. */
const MISSED_TICKS = [undefined, "skip", "once", "all"] as const;

/** The options of `Schedule.put`. */
export interface ScheduleOptions extends RequestOptions {
  /** An IANA name, such as "Europe/Berlin"; by default UTC. */
  timeZone?: string | undefined;
  /** By default "once". */
  missed?: MissedTicks | undefined;
  /** The name of an existing queue. A tick is skipped while the previous one is an unfinished job there. */
  skipIfUnfinishedIn?: string | undefined;
}

const PUT_OPTIONS = {
  ...REQUEST_OPTIONS,
  timeZone: validate.string,
  missed: validate.enumeration(MISSED_TICKS),
  skipIfUnfinishedIn: validate.string,
};

/** A schedule and its state. */
export interface ScheduleInfo {
  name: string;
  cron: string;
  timeZone: string;
  entry: Pick<Entry, "payload" | "headers" | "type" | "tags">;
  missed: MissedTicks;
  skipIfUnfinishedIn: string;
  /** The time of the next tick, if there will be one. */
  nextTime: Date | undefined;
  /** The time of the last tick, if there was one. */
  lastTime: Date | undefined;
  /** The index of that tick's entry, or 0. */
  lastIndex: number;
}

/**
 * Appends an entry for each tick of a cron expression, once, also across failovers. A queue that matches the entries makes them
 * periodic jobs. A remote client needs the permission `schedule`.
 */
export class Schedule {
  /** 1 to 253 bytes. */
  readonly name: string;
  readonly #channel: Channel;

  /** @internal */
  constructor(channel: Channel, name: string) {
    this.#channel = channel;
    this.name = validate.string(name, "name");
  }

  /**
   * Creates or replaces the schedule, and resolves to whether this request created it. `cron` has five fields, as in
   * "30 2 * * MON-FRI", or six with the second first. The entry has at most 8 KiB; each tick adds the headers `schedule` and `tick`.
   * An invalid expression or time zone fails with `INVALID`.
   */
  async put(cron: string, entry: NewEntry, options?: ScheduleOptions): Promise<boolean> {
    const { timeout, signal, ...rest } = validate.options(options, PUT_OPTIONS);
    const config = { cron: validate.string(cron, "cron"), entry: encodeEntry(validateEntry(entry, "entry")), ...rest };
    return (
      (await this.#channel.request("Schedules/PutSchedule", { name: this.name, config }, { timeout, signal })).created ?? false
    );
  }

  /** The schedule's configuration and state. Fails with `NOT_FOUND/SCHEDULE` if there is none. */
  async get(options?: ConsistencyOptions): Promise<ScheduleInfo> {
    const { consistency, ...rest } = validate.options(options, CONSISTENCY_OPTIONS);
    const request = { name: this.name, consistency: this.#channel.context.encodeConsistency(consistency) };
    return decodeSchedule((await this.#channel.request("Schedules/GetSchedule", request, rest)).schedule ?? {});
  }

  /** Deletes the schedule, if it exists. Its entries stay in the log. */
  async delete(options?: RequestOptions): Promise<void> {
    await this.#channel.request("Schedules/DeleteSchedule", { name: this.name }, validate.options(options, REQUEST_OPTIONS));
  }
}

export async function listSchedules(channel: Channel, options: unknown): Promise<ScheduleInfo[]> {
  const { consistency, ...rest } = validate.options(options, CONSISTENCY_OPTIONS);
  const request = { consistency: channel.context.encodeConsistency(consistency) };
  return ((await channel.request("Schedules/ListSchedules", request, rest)).schedules ?? []).map(decodeSchedule);
}

function decodeSchedule({ name, config, nextTime, lastTime, lastIndex }: wire.Schedule): ScheduleInfo {
  const { payload, headers, type, tags } = decodeEntry(config?.entry ?? {});
  return {
    name: name ?? "",
    cron: config?.cron ?? "",
    timeZone: config?.timeZone ?? "",
    entry: { payload, headers, type, tags },
    missed: MISSED_TICKS[config?.missed ?? 0] ?? "once",
    skipIfUnfinishedIn: config?.skipIfUnfinishedIn ?? "",
    nextTime: nextTime ? toDate(nextTime) : undefined,
    lastTime: lastTime ? toDate(lastTime) : undefined,
    lastIndex: toNumber(lastIndex),
  };
}
