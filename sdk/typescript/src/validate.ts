/** Argument validation. A validator returns a value that shares nothing mutable with its input. */
import { inspect, types } from "node:util";

/** Returns the validated value, or throws a TypeError or RangeError that contains `name`. */
export type Validator<T> = (value: unknown, name: string) => T;

type Schema = Record<string, Validator<unknown>>;
export type Fields<S extends Schema> = { [K in keyof S]?: ReturnType<S[K]> };

/** The longest delay of a Node timer, about 24 days. */
const MAX_DURATION = 2 ** 31 - 1;
/** 100 years. */
const MAX_LONG_DURATION = 36_525 * 86_400_000;

function format(value: unknown): string {
  return inspect(value, { depth: 0, maxStringLength: 40, maxArrayLength: 3, breakLength: Infinity });
}

/** The error for an argument of the wrong type. */
export function wrongType(name: string, expected: string, value: unknown): TypeError {
  return new TypeError(`${name} must be ${expected}, not ${format(value)}`);
}

/** Whether a value is an object whose properties are its content: not an array, Map, Promise or the like. */
export function isRecord(value: unknown): value is Record<string, unknown> {
  return Object.prototype.toString.call(value) === "[object Object]";
}

/** A safe integer of at least `min`. */
export function integer(value: unknown, name: string, min = 0): number {
  if (typeof value !== "number") throw wrongType(name, "a number", value);
  if (!Number.isSafeInteger(value) || value < min) {
    throw new RangeError(`${name} must be an integer from ${min} to 2^53 - 1, not ${value}`);
  }
  return value;
}

export const positiveInteger: Validator<number> = (value, name) => integer(value, name, 1);

/** An integer from `min` to `max`. */
export function countUpTo(max: number, min = 1): Validator<number> {
  return (value, name) => {
    const count = integer(value, name, min);
    if (count > max) throw new RangeError(`${name} must be at most ${max}, not ${count}`);
    return count;
  };
}

/** Milliseconds, from 0. */
export function duration(value: unknown, name: string): number {
  if (typeof value !== "number") throw wrongType(name, "a number of milliseconds", value);
  if (!(value >= 0 && value <= MAX_DURATION)) {
    throw new RangeError(`${name} must be a finite number of milliseconds, not negative and below 2^31, not ${value}`);
  }
  return value;
}

/** Milliseconds, above 0: many libraries take 0 for "no limit", so it must not silently mean "fail at once". */
export function positiveDuration(value: unknown, name: string): number {
  if (value === 0) throw new RangeError(`${name} must be more than 0 milliseconds`);
  return duration(value, name);
}

/** Milliseconds that the member measures, so that they may exceed the range of a timer. */
export function longDuration(value: unknown, name: string): number {
  if (typeof value !== "number") throw wrongType(name, "a number of milliseconds", value);
  if (!(value >= 0 && value <= MAX_LONG_DURATION)) throw new RangeError(`${name} must be from 0 ms to 100 years, not ${value}`);
  return value;
}

export function number(value: unknown, name: string): number {
  if (typeof value !== "number") throw wrongType(name, "a number", value);
  return value;
}

/** One of the words of an enum, as its number. The first one, for 0, is not accepted. */
export function enumeration(words: readonly unknown[]): Validator<number> {
  return (value, name) => {
    if (words.indexOf(value) < 1) throw wrongType(name, `one of ${words.slice(1).join(", ")}`, value);
    return words.indexOf(value);
  };
}

export function boolean(value: unknown, name: string): boolean {
  if (typeof value !== "boolean") throw wrongType(name, "true or false", value);
  return value;
}

/** A string that UTF-8 can represent: encoding would replace a lone surrogate. */
export function string(value: unknown, name: string): string {
  if (typeof value !== "string") throw wrongType(name, "a string", value);
  if (!value.isWellFormed()) throw new RangeError(`${name} contains a lone surrogate, which UTF-8 cannot encode`);
  return value;
}

/** A copy of an array whose items are valid. */
export function array<T>(value: unknown, name: string, item: Validator<T>): T[] {
  if (!Array.isArray(value)) throw wrongType(name, "an array", value);
  return Array.from(value, (one, position) => item(one, `${name}[${position}]`));
}

/** An array of strings, without duplicates. */
export function stringSet(value: unknown, name: string): string[] {
  return [...new Set(array(value, name, string))];
}

/** A copy of a Uint8Array, or a string as UTF-8. */
export function bytes(value: unknown, name: string): Buffer {
  if (typeof value === "string") return Buffer.from(string(value, name));
  if (!types.isUint8Array(value)) throw wrongType(name, "a string or a Uint8Array", value);
  try {
    // A detached array looks empty; only its methods report that the bytes are gone.
    value.at(0);
  } catch {
    throw new TypeError(`${name} is detached: its buffer was transferred`);
  }
  return Buffer.from(value);
}

/** A string or a Uint8Array, without a copy: for a value that is used at once. */
export function textOrBytes(value: unknown, name: string): string | Uint8Array {
  if (typeof value === "string" || types.isUint8Array(value)) return value;
  throw wrongType(name, "a string or a Uint8Array", value);
}

export function date(value: unknown, name: string): Date {
  if (!types.isDate(value)) throw wrongType(name, "a Date", value);
  if (Number.isNaN(value.getTime())) throw new RangeError(`${name} is an invalid Date`);
  return new Date(value);
}

export function abortSignal(value: unknown, name: string): AbortSignal {
  if (!(value instanceof AbortSignal)) throw wrongType(name, "an AbortSignal", value);
  return value;
}

/** Checks that a value is a function that completes before it returns, as far as its declaration shows. */
export function synchronousFunction(value: unknown, name: string): void {
  if (typeof value !== "function") throw wrongType(name, "a function", value);
  if (types.isAsyncFunction(value) || types.isGeneratorFunction(value)) {
    throw new TypeError(`${name} must be synchronous, not an async function or a generator`);
  }
}

function unknownField(key: string, schema: Schema, name: string): TypeError {
  const normalize = (text: string): string => text.replace(/[-_]/g, "").toLowerCase().replace(/ms$/, "");
  const known = Object.keys(schema);
  const similar = known.find((candidate) => normalize(candidate) === normalize(key));
  const advice = similar ? `did you mean "${similar}"?` : `expected one of ${known.join(", ")}`;
  return new TypeError(`unknown property "${key}" in ${name}: ${advice}`);
}

/** An object with only the properties of `schema`. Each is read once, and `undefined` counts as absent. */
export function fields<S extends Schema>(value: unknown, name: string, schema: S, prefix = `${name}.`): Fields<S> {
  if (!isRecord(value)) throw wrongType(name, "an object", value);
  for (const key in value) if (!Object.hasOwn(schema, key)) throw unknownField(key, schema, name);
  const result: Record<string, unknown> = {};
  for (const key in schema) {
    const field = value[key];
    if (field !== undefined) result[key] = schema[key]?.(field, prefix + key);
  }
  return result as Fields<S>;
}

/** The optional last argument of a function. */
export function options<S extends Schema>(value: unknown, schema: S): Fields<S> {
  return value === undefined ? {} : fields(value, "options", schema, "");
}
