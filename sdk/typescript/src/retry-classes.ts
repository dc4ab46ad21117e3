// Code generated from proto/src/reason.rs by `make fix`. DO NOT EDIT.

// biome-ignore format: generated
export const RETRY_REASONS = [
  "NO_LEADER",
  "OUTCOME_UNKNOWN",
  "DEADLINE",
  "BEHIND",
  "SEQUENCE_GAP",
  "NOT_ACTIVE",
  "BACKPRESSURE",
  "TRANSPORT",
  "DEMOTED",
  "QUOTA_EXCEEDED",
  "UNAVAILABLE",
  "INTERRUPTED",
];

// biome-ignore format: generated
export const WAIT_REASONS = [
  "DISK_FULL",
  "UNAUTHENTICATED",
  "NO_CAPACITY",
];
