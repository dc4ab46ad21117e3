// Writes src/wire/messages.ts from the published .proto files: their descriptor as data, and a type for each message.
// With `--check` it writes nothing and fails if the file is not what it would write.
import { readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import protobuf from "protobufjs";

const here = dirname(fileURLToPath(import.meta.url));
const protos = process.env.SYNOD_PROTOS ?? join(here, "../../../proto/proto");
const target = join(here, "../src/wire/messages.ts");

const root = new protobuf.Root();
root.resolvePath = (_, path) => (protobuf.common.get(path) ? path : join(protos, path.replace(`${protos}/`, "")));
const serviceNames = ["Log", "Consumers", "Queues", "Schedules", "Locks", "Tables", "Checkpoints", "Machines", "Cluster"];
root.loadSync([...serviceNames, "errors"].map((name) => `synod/v1/${name.toLowerCase()}.proto`));
// What carries a failure in a status's details; a `Detail` is a google.protobuf.Any.
protobuf.parse(
  `syntax = "proto3"; package google.rpc;
  message Detail { string type_url = 1; bytes value = 2; }
  message Status { int32 code = 1; string message = 2; repeated Detail details = 3; }`,
  root,
);
root.resolveAll();

const numbers = new Set(["int32", "uint32", "double", "float"]);
const longs = new Set(["int64", "uint64", "fixed64"]);

function type(field) {
  if (field.type === "string") return "string";
  if (field.type === "bytes") return "Uint8Array";
  if (field.type === "bool") return "boolean";
  if (numbers.has(field.type)) return "number";
  if (longs.has(field.type)) return "Uint64";
  if (field.resolvedType instanceof protobuf.Enum) return "number";
  return field.resolvedType.name;
}

function line(field) {
  const one = type(field);
  const whole = field.map ? `Record<string, ${one}>` : field.repeated ? `${one}[]` : one;
  return `  ${field.name}?: ${whole} | null;`;
}

const typesIn = (namespace) =>
  namespace.nestedArray.filter((found) => found instanceof protobuf.Type).flatMap((found) => [found, ...typesIn(found)]);
const messages = ["synod.v1", "google.protobuf", "google.rpc"].flatMap((name) => typesIn(root.lookup(name)));
const interfaces = messages.map(({ name, fieldsArray }) =>
  fieldsArray.length === 0
    ? `export type ${name} = Record<string, never>;`
    : [`export interface ${name} {`, ...fieldsArray.map(line), "}"].join("\n"),
);
const unionOf = (name) =>
  Object.keys(root.lookupEnum(`synod.v1.${name}`).values)
    .map((value) => `\n  | "${value.slice(name.length + 1)}"`)
    .join("");

const services = serviceNames.flatMap((name) =>
  root
    .lookupService(`synod.v1.${name}`)
    .methodsArray.map(
      (method) => `  "${name}/${method.name}": { request: ${method.requestType}; response: ${method.responseType} };`,
    ),
);

const text = `// Made by scripts/wire.js from proto/proto/synod/v1: do not edit.

/** A 64-bit number on the wire: it is read as its halves, and written from either. */
export type Uint64 = number | { low: number; high: number; unsigned: boolean };

/** Why a request failed: the values of \`synod.v1.Reason\`. */
export type Reason =${unionOf("Reason")};

/** What a failure is about: the values of \`synod.v1.Resource\`. */
export type Resource =${unionOf("Resource")};

${interfaces.join("\n\n")}

/** The request and response of each method. */
export interface Methods {
${services.join("\n")}
}

/** The descriptor of all messages and services, as protobufjs reads it. */
export const descriptor: object = ${JSON.stringify(root.toJSON().nested)};
`;

if (process.argv.includes("--check")) {
  if (readFileSync(target, "utf8") !== text) {
    console.error("src/wire/messages.ts is not what the .proto files say: run `npm run wire`");
    process.exit(1);
  }
} else {
  writeFileSync(target, text);
}
