/** Queries, which select entries by type and tags, and the conditions of appends. */
import * as validate from "./validate.js";
import type * as wire from "./wire/messages.js";

const MAX_ITEMS = 128;
const MAX_TERMS = 1_024;

/** Selects the entries that have any of `types` and all of `tags`. It needs at least one type or tag. */
export interface QueryItem {
  types?: readonly string[] | undefined;
  tags?: readonly string[] | undefined;
}

/** Selects the entries that match an item, any of up to 128 items with 1,024 types and tags together, or `all` entries. */
export type Query = QueryItem | readonly QueryItem[] | "all";

/** A validated copy of a Query. */
export type OwnedQuery = { types: string[]; tags: string[] }[] | "all";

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
   * The entry at `after` must itself match `failIf`, unless `after` is 0 or has been trimmed. Set it if `after` is a stream's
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

/** The condition that `index` is the last index of the log; 0 for an empty log. If the log is longer, `conflict` is its last index. */
export function lastIndexIs(index: number): Condition {
  return { failIf: "all", after: validate.integer(index, "index") };
}

function validateItem(value: unknown, name: string): { types: string[]; tags: string[] } {
  const { types = [], tags = [] } = validate.fields(value, name, { types: validate.stringSet, tags: validate.stringSet });
  if (types.length + tags.length === 0) throw new RangeError(`${name} needs a type or a tag: "all" selects every entry`);
  return { types, tags };
}

export function validateQuery(value: unknown, name: string): OwnedQuery {
  if (value === "all") return value;
  if (!Array.isArray(value) && !validate.isRecord(value)) {
    throw validate.wrongType(name, '{ types, tags }, an array of those, or "all"', value);
  }
  const items = Array.isArray(value) ? validate.array(value, name, validateItem) : [validateItem(value, name)];
  if (items.length === 0) throw new RangeError(`${name} has no items: "all" selects every entry`);
  const terms = items.reduce((sum, { types, tags }) => sum + types.length + tags.length, 0);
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

export function encodeQuery(query: OwnedQuery): wire.Query {
  return { items: query === "all" ? [] : query };
}

export function decodeQuery(query: wire.Query | null | undefined): Query {
  return query?.items?.length ? query.items.map(({ types, tags }) => ({ types: types ?? [], tags: tags ?? [] })) : "all";
}
