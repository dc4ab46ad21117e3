// A payload as JSON, text or hex. Payloads are untrusted, so the size of what is drawn is limited.

import { element } from "./dom.js";
import { printable } from "./format.js";

const PREVIEW_CHARACTERS = 240;
/** The width of a byte in hex, with its space. */
const HEX_CHARACTERS = 3;
const MAX_TEXT_CHARACTERS = 128 << 10;
const MAX_HEX_BYTES = 32 << 10;
const MAX_JSON_TOKENS = 20_000;
const MAX_INDENT = 24;
const TOMBSTONES = { delete: "stream deleted", erase: "stream erased", idle: "stream expired" };
const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:"]+/g;

const decode = (base64) => Uint8Array.from(atob(base64), (character) => character.charCodeAt(0));
const hex = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join(" ");

export const payloadBytes = (entry) => (entry.text === undefined ? decode(entry.base64) : new TextEncoder().encode(entry.text));

const sizes = new WeakMap();

export function payloadSize(entry) {
  if (!sizes.has(entry)) sizes.set(entry, payloadBytes(entry).length);
  return sizes.get(entry);
}

/** Whether `preview` leaves out the end of a payload. */
export const isCut = (entry, characters = PREVIEW_CHARACTERS) =>
  entry.text === undefined ? payloadSize(entry) > characters / HEX_CHARACTERS : entry.text.length > characters;

/** Returns the beginning of a payload, for one cell of a table, with an ellipsis if there is more. */
export function preview(entry, characters = PREVIEW_CHARACTERS) {
  if (entry.tombstone || entry.redacted) return element("span.kind", {}, TOMBSTONES[entry.tombstone] ?? "redacted");
  const mark = isCut(entry, characters) ? "…" : "";
  if (entry.text === undefined) {
    const bytes = decode(entry.base64.slice(0, 4 * characters)).subarray(0, characters / HEX_CHARACTERS);
    return [element("span.kind", {}, "hex"), hex(bytes) + mark];
  }
  // The cut must not leave half of a surrogate pair.
  const text = entry.text.slice(0, characters).replace(/[\ud800-\udbff]$/, "");
  return text === "" ? element("span.kind", {}, "empty") : element("bdi", {}, printable(text) + mark);
}

/** Returns the formats that suit a payload, the best first. */
export function formatsOf(entry) {
  if (entry.text === undefined) return ["hex"];
  try {
    JSON.parse(entry.text);
    return ["json", "text", "hex"];
  } catch {
    return ["text", "hex"];
  }
}

/** Returns {content, isTruncated}. */
export function formatPayload(entry, format) {
  if (format === "hex") return hexDump(payloadBytes(entry));
  if (format === "json") return indentJson(entry.text);
  const content = printable(entry.text.slice(0, MAX_TEXT_CHARACTERS), "\n\t");
  return { content, isTruncated: entry.text.length > MAX_TEXT_CHARACTERS };
}

function hexDump(bytes) {
  const content = [];
  for (let offset = 0; offset < Math.min(bytes.length, MAX_HEX_BYTES); offset += 16) {
    const line = bytes.subarray(offset, offset + 16);
    const text = Array.from(line, (byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : ".")).join("");
    content.push(element("span.offset", {}, offset.toString(16).padStart(4, "0")), `  ${hex(line).padEnd(47)}  ${text}\n`);
  }
  return { content, isTruncated: bytes.length > MAX_HEX_BYTES };
}

/** Indents the tokens of valid JSON. Parsing and printing it again would round large numbers and drop duplicate keys. */
function indentJson(text) {
  const content = [];
  let [depth, tokens] = [0, 0];
  const newline = () => `\n${"  ".repeat(Math.min(depth, MAX_INDENT))}`;
  for (const { 0: token, index } of text.matchAll(JSON_TOKEN)) {
    if (++tokens > MAX_JSON_TOKENS || index > MAX_TEXT_CHARACTERS) return { content, isTruncated: true };
    if (token === "{" || token === "[") {
      depth++;
      content.push(token + newline());
    } else if (token === "}" || token === "]") {
      depth--;
      content.push(newline() + token);
    } else if (token === ",") content.push(token + newline());
    else if (token === ":") content.push(": ");
    else if ("{[".includes(token[0])) content.push(token[0] + token.at(-1));
    else {
      const isKey = /^\s*:/.test(text.slice(index + token.length, index + token.length + 64));
      const kind = token[0] !== '"' ? "literal" : isKey ? "key" : "string";
      content.push(element(`span.${kind}`, {}, printable(token.slice(0, MAX_TEXT_CHARACTERS))));
      if (token.length > MAX_TEXT_CHARACTERS) return { content, isTruncated: true };
    }
  }
  return { content, isTruncated: false };
}

/** Saves the exact bytes of a payload as a file. */
export function download(entry) {
  const href = URL.createObjectURL(new Blob([payloadBytes(entry)], { type: "application/octet-stream" }));
  Object.assign(document.createElement("a"), { href, download: `entry-${entry.index}.bin` }).click();
  URL.revokeObjectURL(href);
}
