/** The release of a replica: a text that is the same in all processes of one build, and changes with the machine's code. */
import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { isAbsolute } from "node:path";
import { METHODS } from "../state.js";
import * as validate from "../validate.js";

const MAX_BYTES = 64;
const DEFAULT_DIGITS = 12;

export function validateRelease(value: unknown, name: string): string {
  const release = validate.string(value, name);
  if (release === "" || Buffer.byteLength(release) > MAX_BYTES) throw new RangeError(`${name} must have 1 to ${MAX_BYTES} bytes`);
  return release;
}

export function defaultRelease(machine: object): string {
  const named = process.env["SYNOD_RELEASE"];
  if (named) return validateRelease(named, "SYNOD_RELEASE");
  entryFileHash ??= hashEntryFile();
  const code = JSON.stringify([entryFileHash, ...sourcesOf(machine)]);
  return createHash("sha256").update(code).digest("hex").slice(0, DEFAULT_DIGITS);
}

let entryFileHash: string | undefined;

/** Empty if the program has no file that can be read, as with `node --eval`. The machine's own source must then suffice. */
function hashEntryFile(): string {
  const [, entry = ""] = process.argv;
  if (!isAbsolute(entry)) return "";
  try {
    // The argument may lack its extension, or name a package's folder.
    const source = readFileSync(createRequire(entry).resolve(entry));
    return createHash("sha256").update(source).digest("hex");
  } catch {
    return "";
  }
}

/** The source of the machine's classes and methods. Its other own properties are state, which may differ between processes. */
function sourcesOf(machine: object): string[] {
  const values: unknown[] = METHODS.map((name) => Reflect.get(machine, name));
  for (let level = Object.getPrototypeOf(machine); level && level !== Object.prototype; level = Object.getPrototypeOf(level)) {
    values.push(...Object.values(Object.getOwnPropertyDescriptors(level)).map(({ value }) => value));
  }
  return values.filter((value) => typeof value === "function").map((method) => Function.prototype.toString.call(method));
}
