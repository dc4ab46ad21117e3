// Code generated from proto/src/reason.rs by `make fix`. DO NOT EDIT.

// biome-ignore format: generated
export const RETRY_REASONS = [
  "NO_LEADER",
  "OUTCOME_UNKNOWN",
  "DEADLINE",
  "STOPPING",
  "BEHIND",
  "SEQUENCE_GAP",
  "TOO_MANY_SESSIONS",
  "NOT_ACTIVE",
  "NO_SOURCE",
  "MISMATCH",
  "OFFSET",
  "STALLED",
  "BACKPRESSURE",
  "DISK_UNAVAILABLE",
  "NOT_TRANSFERRED",
  "TRANSPORT",
  "SLOW_READER",
  "TOKEN_EXPIRED",
  "KEYS_UNAVAILABLE",
  "UNREACHABLE",
  "DEMOTED",
  "QUOTA_EXCEEDED",
];

// biome-ignore format: generated
export const WAIT_REASONS = [
  "DISK",
  "DISK_FULL",
  "SUBSCRIBERS",
  "CONNECTIONS",
  "UNAUTHENTICATED",
];
