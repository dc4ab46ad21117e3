/** Queries, which select entries by type and tags, and the conditions of appends. */
import * as validate from "./validate.js";
import type * as wire from "./wire/messages.js";

const MAX_ITEMS = 128;
const MAX_TERMS = 1_024;

/** Selects the entries that have any of `types`, all of `tags`, and a tag of each of `categories`. It needs at least one of them. */
export interface QueryItem {
  types?: readonly string[] | undefined;
  /** Each names one stream: "order:*" is a RangeError. */
  tags?: readonly string[] | undefined;
  /** The stream "order:17" is in the category "order". */
  categories?: readonly string[] | undefined;
}

/** Selects the entries that match an item, any of up to 128 items with 1,024 types and tags together, or `all` entries. */
export type Query = QueryItem | readonly QueryItem[] | "all";

type OwnedItem = { types: string[]; tags: string[]; categories: string[] };

/** A validated copy of a Query. */
export type OwnedQuery = OwnedItem[] | "all";

/** Makes an append fail with ConditionFailedError if an entry after the index `after` matches `failIf`. */
export interface Condition {
  failIf: Query;
  /**
   * The index up to which the caller has seen the matches: `through` of `Client.load`. With 0, no match may exist. The append
   * fails with `COMPACTED` if entries after it were trimmed, and with `BEYOND_TAIL` if the log ends before it.
   */
  after: number;
  /** Consider only the entries that are still in the log, instead of failing with `COMPACTED`. */
  retainedOnly?: boolean | undefined;
  /**
   * The entry at `after` must itself match `failIf`, and be no tombstone, unless `after` is 0. Set it if `after` is a stream's
   * version, and not if it is `through`.
   */
  exact?: boolean | undefined;
}

/** A validated copy of a Condition. */
export interface OwnedCondition {
  failIf: OwnedQuery;
  after: number;
  retainedOnly: boolean;
  exact: boolean;
}

/** The condition that a stream, or the row `TABLE:KEY`, has this version; 0 if it must not exist. */
export function versionIs(stream: string, version: number): Condition {
  return { failIf: [{ tags: [validate.string(stream, "stream")] }], after: validate.integer(version, "version"), exact: true };
}

/** The condition that `index` is the last index of the log; 0 for an empty log. If the log is longer, `conflict` is its last index. */
export function lastIndexIs(index: number): Condition {
  return { failIf: "all", after: validate.integer(index, "index") };
}

/** Throws for the reserved id, as a member would. */
export function rejectWildcard(tag: string): void {
  if (!/^[^:]+:\*$/.test(tag)) return;
  const advice = "a query with categories selects all streams of a category";
  throw new RangeError(`${JSON.stringify(tag)} is not a stream, because the id "*" is reserved: ${advice}`);
}

function termCount({ types, tags, categories }: OwnedItem): number {
  return types.length + tags.length + categories.length;
}

function validateItem(value: unknown, name: string): OwnedItem {
  const schema = { types: validate.stringSet, tags: validate.stringSet, categories: validate.stringSet };
  const { types = [], tags = [], categories = [] } = validate.fields(value, name, schema);
  const item = { types, tags, categories };
  if (termCount(item) === 0) throw new RangeError(`${name} needs a type, a tag or a category: "all" selects every entry`);
  for (const tag of tags) rejectWildcard(tag);
  if (categories.some((category) => category === "" || category.includes(":"))) {
    throw new RangeError(`a category of ${name} must not be empty or have a colon`);
  }
  return item;
}

export function validateQuery(value: unknown, name: string): OwnedQuery {
  if (value === "all") return value;
  if (!Array.isArray(value) && !validate.isRecord(value)) {
    throw validate.wrongType(name, '{ types, tags }, an array of those, or "all"', value);
  }
  const items = Array.isArray(value) ? validate.array(value, name, validateItem) : [validateItem(value, name)];
  if (items.length === 0) throw new RangeError(`${name} has no items: "all" selects every entry`);
  const terms = items.reduce((sum, item) => sum + termCount(item), 0);
  if (items.length > MAX_ITEMS || terms > MAX_TERMS) {
    throw new RangeError(
      `${name} has ${items.length} items with ${terms} types and tags; the limits are ${MAX_ITEMS} and ${MAX_TERMS}`,
    );
  }
  return items;
}

export function validateCondition(value: unknown, name: string): OwnedCondition {
  const schema = { failIf: validateQuery, after: validate.integer, retainedOnly: validate.boolean, exact: validate.boolean };
  const { failIf, after, retainedOnly = false, exact = false } = validate.fields(value, name, schema);
  if (failIf === undefined || after === undefined) throw new TypeError(`${name} needs failIf and after`);
  return { failIf, after, retainedOnly, exact };
}

/** Whether the query selects an entry with this type and these tags. */
export function matches(query: OwnedQuery, type: string, tags: readonly string[]): boolean {
  const matchesItem = (item: OwnedItem): boolean =>
    (item.types.length === 0 || item.types.includes(type)) &&
    item.tags.every((tag) => tags.includes(tag)) &&
    item.categories.every((category) => tags.some((tag) => tag.startsWith(`${category}:`)));
  return query === "all" || query.some(matchesItem);
}

function decodeItem(item: wire.QueryItem): QueryItem {
  const types = item.types ?? [];
  const tags = item.tags ?? [];
  const categories = item.categories ?? [];
  return categories.length > 0 ? { types, tags, categories } : { types, tags };
}

export function encodeQuery(query: OwnedQuery): wire.Query {
  return { items: query === "all" ? [] : query };
}

export function decodeQuery(query: wire.Query | null | undefined): Query {
  return query?.items?.length ? query.items.map(decodeItem) : "all";
}
