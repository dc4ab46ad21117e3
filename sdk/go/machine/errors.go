package machine

import (
	"errors"
	"fmt"

	"synod.dev/sdk/go/synod"
)

var (
	// ErrInvalidEntry is what Apply returns, also wrapped, for an entry that it cannot parse. It must not have changed the
	// state. Every replica skips the entry with a warning, and its proposer gets the error. A replica that skips an entry which
	// another has applied stops with [synod.ErrDiverged].
	ErrInvalidEntry = errors.New("invalid entry")
	// ErrMachineFailed means that a method of the machine returned another error or panicked. The replica has stopped.
	ErrMachineFailed = errors.New("the machine failed")
	// ErrResultUnknown means that the command is in the log, but this replica has no result for it: the context ended or
	// the replica stopped first, or the error is also [ErrAlreadyApplied]. Propose it again only with the same idempotency key.
	ErrResultUnknown = errors.New("the command is in the log, but its result is unknown")
	// ErrAlreadyApplied means that the command was applied, and this replica's state includes it, but its result is no longer
	// in memory. A retry gets this error again. If the machine keeps results in its state, look this one up with
	// [Replica.QueryLocal]. It wraps [ErrResultUnknown].
	ErrAlreadyApplied = fmt.Errorf("%w: it was already applied, so do not retry", ErrResultUnknown)
)

// EntryError has the index that goes with [ErrInvalidEntry], [ErrMachineFailed] and [ErrResultUnknown].
type EntryError struct {
	Index uint64
	// Err wraps one of those errors, and the cause.
	Err error
}

func (e *EntryError) Error() string { return fmt.Sprintf("machine: at index %d: %v", e.Index, e.Err) }

// Unwrap returns Err.
func (e *EntryError) Unwrap() error { return e.Err }

func invalid(message string) error {
	return fmt.Errorf("machine: %w: %s", synod.ErrInvalidArgument, message)
}

func closed(what string) *synod.Error {
	return &synod.Error{Reason: synod.ErrClosed, Message: "the " + what + " is closed: create a new one"}
}
