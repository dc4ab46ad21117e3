/** Messages to bytes and back, by the published descriptor. */
import protobuf from "protobufjs/light.js";
import { type Duration, descriptor, type Failure, type Methods, type Status, type Timestamp, type Uint64 } from "./messages.js";

/** The name of a method: `Log/Append`. */
export type Method = keyof Methods;
/** The request of a method. */
export type Request<M extends Method> = Methods[M]["request"];
/** The response of a method. */
export type Response<M extends Method> = Methods[M]["response"];

/** A method, as the gRPC library needs it. */
export interface MethodDefinition<M extends Method> {
  path: string;
  serialize: (request: Request<M>) => Buffer;
  deserialize: (bytes: Buffer) => Response<M>;
}

const root = protobuf.Root.fromJSON({ nested: descriptor } as protobuf.INamespace);
const READ_MODES = root.lookupEnum("synod.v1.ReadMode").values;
const calls = new Map<Method, MethodDefinition<Method>>();

/** The method with this name. */
export function method<M extends Method>(name: M): MethodDefinition<M> {
  let call = calls.get(name);
  if (call === undefined) {
    const [service = "", short = ""] = name.split("/");
    const found = root.lookupService(`synod.v1.${service}`).methods[short];
    found?.resolve();
    const [request, response] = [found?.resolvedRequestType, found?.resolvedResponseType];
    if (!request || !response) throw new TypeError(`there is no method ${name}`);
    call = {
      path: `/synod.v1.${name}`,
      serialize: (message) => request.encode(message).finish() as Buffer,
      deserialize: (bytes) => response.decode(bytes) as Response<Method>,
    };
    calls.set(name, call);
  }
  return call as unknown as MethodDefinition<M>;
}

/** An index or a count as a number. The log would have to take a million entries a second for 285 years to pass 2^53. */
export function toNumber(value: Uint64 | null | undefined): number {
  if (typeof value === "number") return value;
  return value ? (value.high >>> 0) * 2 ** 32 + (value.low >>> 0) : 0;
}

/** A field that may be unset: then a message that was read has a default value in its place. */
export function field<T extends object, K extends keyof T>(message: T | undefined, name: K): T[K] | undefined {
  return message && Object.hasOwn(message, name) ? message[name] : undefined;
}

/** A member's id, as `synod` commands print it. */
export function toId(value: Uint64): string;
export function toId(value: Uint64 | null | undefined): string | undefined;
export function toId(value: Uint64 | null | undefined): string | undefined {
  if (value === null || value === undefined) return undefined;
  const { low, high } = typeof value === "number" ? { low: value, high: value / 2 ** 32 } : value;
  return [high, low].map((half) => (half >>> 0).toString(16).padStart(8, "0")).join("");
}

/** Milliseconds of a duration. */
export function toMilliseconds(span: Duration): number {
  return toNumber(span.seconds) * 1_000 + (span.nanos ?? 0) / 1e6;
}

/** The duration of so many milliseconds. */
export function fromMilliseconds(span: number): Duration {
  const seconds = Math.floor(span / 1_000);
  return { seconds, nanos: Math.min(Math.round((span - seconds * 1_000) * 1e6), 999_999_999) };
}

/** The wire's time of a date. */
export function fromDate(date: Date): Timestamp {
  return fromMilliseconds(Math.max(0, date.getTime()));
}

/** The date of the wire's time; what is finer than a millisecond is cut off. */
export function toDate(time: Timestamp): Date {
  return new Date(toNumber(time.seconds) * 1_000 + Math.floor((time.nanos ?? 0) / 1e6));
}

/** The failure in a status's details; none if the status did not come from a member. */
export function failureOf(details: Uint8Array): Failure | undefined {
  try {
    const status = root.lookupType("google.rpc.Status").decode(details) as Status;
    const found = status.details?.find((detail) => detail.typeUrl?.endsWith("/synod.v1.Failure"));
    return found?.value ? (root.lookupType("synod.v1.Failure").decode(found.value) as Failure) : undefined;
  } catch {
    return undefined;
  }
}

/** The name of an enum's value, without its prefix: `NO_LEADER` of `synod.v1.Reason`. */
export function enumName(name: string, prefix: string, value: number | null | undefined): string {
  return (root.lookupEnum(`synod.v1.${name}`).valuesById[value ?? 0] ?? `${prefix}UNSPECIFIED`).slice(prefix.length);
}

/** The number of a `synod.v1.ReadMode`. */
export function readMode(name: "STATE" | "EVENTS" | "CHANGES" | "RAW"): number {
  return READ_MODES[`READ_MODE_${name}`] ?? 0;
}
