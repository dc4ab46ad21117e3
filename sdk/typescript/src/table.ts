/** Key-value tables: a view of the streams of a category. */
import type { Channel } from "./connect.js";
import { CONSISTENCY_OPTIONS, type ConsistencyOptions } from "./context.js";
import type { NewEntry } from "./entry.js";
import { CompactedError } from "./errors.js";
import type { DeleteOptions, EventStream, StreamAppendOptions } from "./event-stream.js";
import type { Feed, FeedBuffer } from "./feed.js";
import { listAtOneIndex } from "./listing.js";
import * as validate from "./validate.js";
import { follow, startFeed } from "./watch.js";
import { field, toDate, toNumber } from "./wire/codec.js";
import type * as wire from "./wire/messages.js";

/** The maximum number of rows in a page. */
const PAGE_ROWS = 1_000;

/** A key and its value. */
export interface Row {
  key: string;
  value: Buffer;
  /** The index of its last entry. Pass it as `expected`. */
  version: number;
  /** The time of that entry. */
  time: Date;
  /** Only in a watch: the row was deleted. */
  deleted: boolean;
}

/** What a copy of a table needs to be current. */
export class TableUpdate {
  /** Discard the copy first, because `rows` are the whole table. */
  readonly reset: boolean;
  /** Rows to put or delete, in this order. */
  readonly rows: Row[];
  /** The member is unreachable or cut off from the leader, so the copy may be out of date until the next update. */
  readonly stale: boolean;
  /** The copy is then the table at this index. */
  readonly through: number;
  /** Store it with the copy, and pass it to `Table.watch` to resume. */
  readonly position: string;

  /** @internal */
  constructor(reset: boolean, rows: Row[], { through, position }: { through: number; position: string }, stale = false) {
    this.through = through;
    this.position = position;
    this.stale = stale;
    this.reset = reset;
    this.rows = rows;
  }

  /** Updates a copy of the table. */
  applyTo(values: Map<string, Buffer>): void {
    if (this.reset) values.clear();
    for (const { key, value, deleted } of this.rows) {
      if (deleted) values.delete(key);
      else values.set(key, value);
    }
  }
}

/** Updates of a table. The first has all rows, and so has the next one after the watch fell behind retention. */
export type TableWatch = Feed<TableUpdate>;

/** The options of `Table.list`. The timeout applies to each page. */
export interface ListRowsOptions extends ConsistencyOptions {
  /** List only the keys that begin with this. */
  prefix?: string | undefined;
  /** List the keys after this one. */
  after?: string | undefined;
  /** The maximum number of rows; by default all. A shorter list is complete. */
  limit?: number | undefined;
}

/** The options of `Table.watch`. */
export interface WatchTableOptions extends Pick<ListRowsOptions, "prefix" | "signal"> {
  /**
   * That of an earlier update. The first update has only the later changes, provided that the log still has them. The watch fails
   * with `OTHER_LOG` if the log was restored since.
   */
  position?: string | undefined;
  /** Likewise for the changes after this version, but it cannot detect a restore. */
  after?: number | undefined;
}

const WATCH_OPTIONS = {
  prefix: validate.string,
  position: validate.string,
  after: validate.integer,
  signal: validate.abortSignal,
};

/** What the caller of a watch has. */
interface Copy {
  isCurrent: boolean;
  through: number;
  position: string;
}

const LIST_OPTIONS = { ...CONSISTENCY_OPTIONS, prefix: validate.string, after: validate.string, limit: validate.integer };

function validateKey(key: string): string {
  if (validate.string(key, "key") === "" || key === "*") throw new RangeError('key must not be empty or "*"');
  return key;
}

/**
 * A key-value view of a category: the row K of the table T is the last entry of the stream "T:K". Give the category a retention
 * rule with `keepLast: 1`, so that old values are removed.
 */
export class Table {
  /** It has at most 254 bytes together with a key. */
  readonly name: string;
  readonly #channel: Channel;
  readonly #stream: (key: string) => EventStream;

  /** @internal */
  constructor(channel: Channel, stream: (tag: string) => EventStream, name: string) {
    this.name = validate.string(name, "name");
    if (name === "" || name.includes(":")) throw new RangeError("the name of a table must not be empty or have a colon");
    this.#channel = channel;
    this.#stream = (key) => stream(`${name}:${validateKey(key)}`);
  }

  /** The row of a key, if there is one. */
  async get(key: string, options?: ConsistencyOptions): Promise<Row | undefined> {
    const { context } = this.#channel;
    const { consistency, ...rest } = validate.options(options, CONSISTENCY_OPTIONS);
    const request = { table: this.name, keys: [validateKey(key)], consistency: context.encodeConsistency(consistency) };
    const { rows, through } = await this.#channel.request("Tables/GetRows", request, rest);
    context.observeIndex(toNumber(through));
    return rows?.map(decodeRow).find(({ version }) => version > 0);
  }

  /**
   * Sets the value of a key, and resolves to the row's new version. It is an append, with the same options and errors. `expected`
   * makes it a compare-and-swap; 0 expects that there is no such row.
   */
  async put(key: string, value: NewEntry, options: StreamAppendOptions = {}): Promise<number> {
    if (!validate.isRecord(options as unknown)) throw validate.wrongType("options", "an object", options);
    return (await this.#stream(key).append(value, { ...options, table: this.name })).lastIndex;
  }

  /** Deletes a row, if it exists: see `EventStream.delete`. It takes `expected`. */
  async delete(key: string, options?: DeleteOptions): Promise<void> {
    await this.#stream(key).delete(options);
  }

  /** Rows in the byte order of their keys. All its pages show the table at one index. */
  async list(options?: ListRowsOptions): Promise<Row[]> {
    const checked = validate.options(options, LIST_OPTIONS);
    return await listAtOneIndex(() => this.#listPages(checked));
  }

  async #listPages(options: ListRowsOptions): Promise<Row[]> {
    const { context } = this.#channel;
    const { prefix = "", after = "", limit = Infinity, consistency, ...rest } = options;
    const request = { table: this.name, prefix, after, limit, position: "", consistency: context.encodeConsistency(consistency) };
    const rows: Row[] = [];
    while (rows.length < limit) {
      request.limit = Math.min(limit - rows.length, PAGE_ROWS);
      const page = await this.#channel.request("Tables/ListRows", request, rest);
      context.observeIndex(toNumber(page.through));
      rows.push(...(page.rows ?? []).map(decodeRow));
      if (!page.next) break;
      request.after = page.next;
      request.position = page.position ?? "";
    }
    return rows;
  }

  /** Watches the keys that begin with `prefix`. It reconnects by itself. The signal ends the watch with its reason. */
  watch(options?: WatchTableOptions): TableWatch {
    const { prefix = "", position = "", after = null, signal } = validate.options(options, WATCH_OPTIONS);
    return startFeed(this.#channel, signal, async (buffer) => {
      const copy = { isCurrent: false, through: 0, position };
      // A request without `after` stands for a caller without a copy. The member prefers the position.
      for (let start = position ? 0 : after; ; start = null) await this.#receive(prefix, start, buffer, copy);
    });
  }

  /** Resolves when the watch has fallen behind retention. */
  async #receive(prefix: string, start: number | null, buffer: FeedBuffer<TableUpdate>, copy: Copy): Promise<void> {
    let after = start;
    let isAccepted = start !== null;
    let rows: Row[] = [];
    const reopen = (): wire.WatchTableRequest => {
      rows = [];
      return { table: this.name, prefix, after, position: after === null ? "" : copy.position };
    };
    try {
      for await (const message of follow(this.#channel, "Tables/WatchTable", reopen, buffer.signal)) {
        if (message === "stale") {
          if (copy.isCurrent) buffer.push([new TableUpdate(false, [], copy, true)]);
          copy.isCurrent = false;
          continue;
        }
        isAccepted = true;
        for (const row of message.rows ?? []) rows.push(decodeRow(row));
        if (field(message, "through") === undefined) continue;
        copy.through = toNumber(message.through);
        copy.position = message.position ?? "";
        if (after === null || rows.length > 0 || !copy.isCurrent) buffer.push([new TableUpdate(after === null, rows, copy)]);
        copy.isCurrent = true;
        after = copy.through;
        rows = [];
        this.#channel.context.observeIndex(after);
        await buffer.writable();
      }
    } catch (error) {
      // Before any row of a list, it means that the log has lost rows, which another attempt cannot change.
      if (!(error instanceof CompactedError && isAccepted)) throw error;
    }
  }
}

function decodeRow({ key, value, version, time, deleted }: wire.Row): Row {
  return {
    key: key ?? "",
    value: Buffer.from(value ?? []),
    version: toNumber(version),
    time: toDate(time ?? {}),
    deleted: deleted ?? false,
  };
}
