// Numbers, sizes, times and untrusted text, for people.

const NONE = "–";
const INTEGER = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 });
const COMPACT = new Intl.NumberFormat("en-US", { notation: "compact", maximumSignificantDigits: 3 });
const THREE_DIGITS = new Intl.NumberFormat("en-US", { maximumSignificantDigits: 3 });

const orNone = (format) => (value) => (Number.isFinite(value) ? format(value) : NONE);

export const count = orNone(INTEGER.format);

export const compact = orNone(COMPACT.format);

export const bytes = orNone((value) => {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(value, 1)) / 10));
  const scaled = value / 1024 ** power;
  return `${(scaled < 100 ? THREE_DIGITS : INTEGER).format(scaled)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
});

/** Takes seconds. */
export const duration = orNone((seconds) => {
  const units = [[86_400, "d"], [3_600, "h"], [60, "min"], [1, "s"]];
  const [size, unit] = units.find(([size]) => seconds >= size) ?? [0.001, "ms"];
  return `${THREE_DIGITS.format(seconds / size)} ${unit}`;
});

export const plural = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;

export const LOCAL_ZONE = new Intl.DateTimeFormat().resolvedOptions().timeZone;
const CLOCK_FIELDS = { year: "numeric", month: "2-digit", day: "2-digit", hour: "2-digit", minute: "2-digit", second: "2-digit", hourCycle: "h23" };
/** By zone. Creating a format takes far longer than using it. */
const timeFormats = new Map();

function timeFormat(timeZone) {
  if (timeFormats.has(timeZone)) return timeFormats.get(timeZone);
  try {
    timeFormats.set(timeZone, new Intl.DateTimeFormat("en-US", { ...CLOCK_FIELDS, timeZone, timeZoneName: "shortOffset" }));
  } catch {
    // A member may know a zone that the browser does not. The time is still true, since it names the zone that was used.
    timeFormats.set(timeZone, timeFormat("UTC"));
  }
  return timeFormats.get(timeZone);
}

/**
 * Returns the parts of a time in a zone; null if it is none. `value` is RFC 3339, or milliseconds since 1970. The zone is named by
 * its offset, as in "UTC+5:30", because abbreviations such as IST and CST are ambiguous.
 */
export function timeParts(value, zone = LOCAL_ZONE) {
  const instant = new Date(value ?? NaN);
  if (Number.isNaN(instant.getTime())) return null;
  const { year, month, day, hour, minute, second, timeZoneName } =
    Object.fromEntries(timeFormat(zone).formatToParts(instant).map((part) => [part.type, part.value]));
  const utc = instant.toISOString();
  return {
    date: `${year}-${month}-${day}`, clock: `${hour}:${minute}:${second}`, fraction: utc.slice(-5, -1),
    zone: timeZoneName.replace("GMT", "UTC").replace(/\+0$/, ""), utc,
  };
}

/** A time for a sentence. `time` of dom.js shows one as an element. */
export function timestamp(value) {
  const parts = timeParts(value);
  return parts ? `${parts.date} ${parts.clock} ${parts.zone}` : NONE;
}

/** Drops the spaces and the invisible marks that a copied name often has at its ends. */
export const cleanInput = (text) => text.replace(/^[\s\u200b\u200e\u200f\u202a-\u202e\u2066-\u2069]+|[\s\u200b\u200e\u200f\u202a-\u202e\u2066-\u2069]+$/g, "");

/** A letter or a mark of a script in which joiners and marks of direction are part of the spelling. */
const JOINING = `[${["Arabic", "Hebrew", "Syriac", "Mongolian", "Devanagari", "Bengali", "Gurmukhi", "Gujarati", "Oriya", "Tamil", "Telugu", "Kannada",
  "Malayalam", "Sinhala", "Myanmar", "Khmer"].map((script) => `\\p{Script_Extensions=${script}}`).join("")}]`;
/** Invisible characters where they shape a word or an emoji. */
const SPELLING = [
  String.raw`(?<=${JOINING})[\u200c-\u200f\u061c\u180b-\u180f]`,
  String.raw`(?<=\p{Extended_Pictographic}[\ufe0f\p{Emoji_Modifier}]?)\u200d(?=\p{Extended_Pictographic})`,
  String.raw`(?<=[\p{Extended_Pictographic}\p{Ideographic}])\p{Variation_Selector}`,
  String.raw`(?<=[0-9#*])\ufe0f(?=\u20e3)`,
  String.raw`\u{1f3f4}[\u{e0061}-\u{e007a}]{5}\u{e007f}`,
];
/** Elsewhere they are escaped, as control characters are: with them, an entry could pose as another one. */
const INVISIBLE = new RegExp(String.raw`(${SPELLING.join("|")})|[\p{Cc}\p{Default_Ignorable_Code_Point}\u2028\u2029]`, "gu");
const ESCAPES = { "\n": "\\n", "\r": "\\r", "\t": "\\t" };

/** Replaces invisible characters by escapes, except those in `allowed`. */
export function printable(text, allowed = "") {
  // By UTF-16 code unit, as in JSON.
  const escapeUnit = (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`;
  const escape = (character) => ESCAPES[character] ?? character.split("").map(escapeUnit).join("");
  return text.replace(INVISIBLE, (character, spelling) => (spelling || allowed.includes(character) ? character : escape(character)));
}
