// The settings of a queue. The options and their explanations come from the member's OpenAPI document, so a new option appears
// here without a change of the page.

import { read } from "./cluster.js";
import { element, facts, panel, queryChips, queryUrl } from "./dom.js";
import { duration, printable } from "./format.js";
import { usePoll } from "./polling.js";

/** The schema changes only with an upgrade. */
const SCHEMA_POLL_MS = 60_000;
const NUMBER = new Intl.NumberFormat("en-US");

/** @param {{ config: Record<string, any> }} properties */
export function QueueSettings({ config }) {
  const { data: options = {} } = usePoll([], SCHEMA_POLL_MS, async (signal) => {
    const { components } = await read("openapi.json", null, signal);
    return components.schemas.QueueConfig.properties;
  });
  // A member leaves out the options that are not set, so only the schema has all names.
  const names = [...new Set(["query", ...Object.keys(options), ...Object.keys(config)])];
  return panel("Settings", element("a", { href: queryUrl(config.query) }, "Show its entries"),
    element("div.settings", {}, facts(names.map((name) => [label(name), describe(name, config[name]), options[name]?.description]))));
}

/** @param {string} name Such as "dead_letter_ttl_ms", which becomes "Dead letter TTL". */
function label(name) {
  const words = name.replace(/_ms$/, "").replaceAll("_", " ").replace(/\bttl\b/, "TTL");
  return words[0].toUpperCase() + words.slice(1);
}

/**
 * @param {string} name
 * @param {any} value
 */
function describe(name, value) {
  if (name === "query") return queryChips(value);
  if (typeof value === "boolean") return value ? "Yes" : "No";
  // For every option, zero and the empty string mean that it is off.
  if (!value) return element("span.note", {}, "Not set");
  if (name.endsWith("_ms")) return duration(value / 1000);
  if (typeof value === "number") return `${NUMBER.format(value)}${name === "rate" ? " per second" : ""}`;
  return printable(typeof value === "string" ? value : JSON.stringify(value));
}
