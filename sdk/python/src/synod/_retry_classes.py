"""Code generated from proto/src/reason.rs by `make fix`. DO NOT EDIT."""

RETRY_REASONS = {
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
}
WAIT_REASONS = {
    "DISK_FULL",
    "UNAUTHENTICATED",
    "NO_CAPACITY",
}
