// Code generated from proto/src/reason.rs by `make fix`. DO NOT EDIT.

package synod

var retryReasons = []Reason{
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

var waitReasons = []Reason{
	"DISK_FULL",
	"UNAUTHENTICATED",
	"NO_CAPACITY",
}
