/**
 * What `decide` remembers: the entries of long streams, and not their states. So all aggregates can share them, and the
 * application never holds anything that a later decision depends on (docs: design/clients.md, "Deciding on a stream").
 */
import { Entry } from "./entry.js";

export const DEFAULT_CACHE_BYTES = 16 << 20;
/** The approximate memory of an entry or a stream, and of a text, besides their bytes. */
const [ENTRY_OVERHEAD, TEXT_OVERHEAD] = [512, 32];
/** A stream of up to so many entries is loaded again as a whole, because such loads are batched. */
export const SHORT_STREAM = 64;

/** All entries of a stream, as they were at the index `through`. It has one owner: the cache, or a call. */
export class StreamCopy {
  readonly entries: Entry[];
  /** The position of its last read. */
  position: string;
  /** Whether the copy may outlive the call. */
  isCacheable: boolean;
  /** The copy is empty, and only notes that the stream's last load was not cacheable. */
  canExpire = false;
  through: number;
  /** The size of the first `#detached` entries. */
  size = ENTRY_OVERHEAD;
  #detached = 0;

  constructor(entries: Entry[] = [], through = 0, position = "", isCacheable = false) {
    this.entries = entries;
    this.through = through;
    this.position = position;
    this.isCacheable = isCacheable;
  }

  get version(): number {
    return this.entries.at(-1)?.index ?? 0;
  }

  /**
   * Tells two states of a stream apart. Without a new version, entries can only vanish, lose tags or be redacted, and each of
   * these lowers the number of parts.
   */
  revision(): string {
    let parts = 0;
    for (const entry of this.entries) parts += entry.tags.length + (entry.redacted ? 1 : 2);
    return `${this.version}/${parts}`;
  }

  extend(entries: readonly Entry[], through: number): void {
    for (const entry of entries) this.entries.push(entry);
    this.through = through;
  }

  /** Measures the new entries, and copies their payloads, which would otherwise keep whole responses in memory. */
  detach(limit: number): void {
    for (const entry of this.entries.slice(this.#detached)) {
      if (this.size > limit) return;
      const payload = Buffer.allocUnsafeSlow(entry.payload.length);
      payload.set(entry.payload);
      Object.assign(entry, { payload });
      const texts = [entry.type, ...entry.tags, ...Object.keys(entry.headers), ...Object.values(entry.headers)];
      this.size += texts.reduce((sum, text) => sum + TEXT_OVERHEAD + text.length, ENTRY_OVERHEAD + payload.length);
      this.#detached += 1;
    }
  }
}

/**
 * An entry that shares nothing mutable with the original. Each command copies a whole stream, and with `Object.assign` that
 * takes twice as long.
 */
export function cloneEntry(entry: Entry): Entry {
  const clone = Object.create(Entry.prototype);
  clone.index = entry.index;
  clone.payload = Buffer.allocUnsafe(entry.payload.length);
  clone.payload.set(entry.payload);
  clone.headers = { ...entry.headers };
  clone.type = entry.type;
  clone.tags = [...entry.tags];
  clone.grant = entry.grant;
  clone.tombstone = entry.tombstone;
  clone.redacted = entry.redacted;
  clone.system = entry.system;
  clone.redactionMarker = entry.redactionMarker;
  clone.time = entry.time && new Date(entry.time);
  clone.dueTime = entry.dueTime && new Date(entry.dueTime);
  return clone;
}

/** The most recently used copies. They need no log id, because a client is bound to one log permanently. */
export class StreamCache {
  readonly #capacity: number;
  /** The oldest comes first. */
  readonly #copies = new Map<string, StreamCopy>();
  #size = 0;

  constructor(capacity: number) {
    this.#capacity = capacity;
  }

  get isEnabled(): boolean {
    return this.#capacity > 0;
  }

  /** Whether a copy is worth keeping. A short one would be loaded again anyway. */
  wants(copy: StreamCopy): boolean {
    return this.isEnabled && copy.isCacheable && copy.entries.length > SHORT_STREAM;
  }

  take(tag: string): StreamCopy | undefined {
    const copy = this.#copies.get(tag);
    this.#copies.delete(tag);
    this.#size -= copy?.size ?? 0;
    return copy;
  }

  put(tag: string, known: StreamCopy): void {
    const canExpire = known.through > 0 && !known.isCacheable;
    if (!canExpire && !this.wants(known)) return;
    const copy = canExpire ? new StreamCopy() : known;
    copy.canExpire = canExpire;
    // One stream must not evict all others.
    const limit = this.#capacity / 2;
    copy.detach(limit);
    if (copy.size > limit) return;
    this.take(tag);
    this.#copies.set(tag, copy);
    this.#size += copy.size;
    while (this.#size > this.#capacity) this.take(this.#copies.keys().next().value as string);
  }
}
