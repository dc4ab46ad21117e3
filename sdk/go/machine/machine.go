// Package machine replicates an application's state: every replica applies the log's entries in their order, and so has
// the same state.
//
// Write a [Machine], and start a [Replica] of it beside each member. [Replica.Propose] appends a command and returns what
// Apply returned for it. [Replica.Query] reads the state, and sees everything that was acknowledged before. The member tells
// the replica what to restore and apply, and when to save a checkpoint, so that the log can be trimmed. Give the machine a
// [Digester], and the members also stop a replica whose state differs from that of the others.
package machine

import (
	"io"
	"log/slog"
	"reflect"

	"synod.dev/sdk/go/synod"
)

// Machine is an application's state and what changes it. R is the result of a command. The replica calls the methods one
// at a time, and never while a query runs. They may call the client, but must not wait for their own replica. A panic, or
// an error other than [ErrInvalidEntry] from Apply, stops the replica with [ErrMachineFailed].
type Machine[R any] interface {
	// Apply changes the state by an entry. It must depend on the state and the entry alone: no clock, no randomness.
	// Return a rejection by the application as part of R. Fail on a well-formed command that this release does not know.
	Apply(entry synod.Entry) (R, error)
	// Snapshot captures the state as it is now. A *bytes.Buffer with the encoded state will do. WriteTo runs later, while Apply
	// and Restore may change the machine, and its bytes go straight to the member. A snapshot that is an [io.Closer] is closed
	// afterwards. An error of WriteTo stops the replica, unless the writer has caused it.
	Snapshot() (io.WriterTo, error)
	// Restore replaces the whole state by one that a Snapshot wrote. The state is read as it is downloaded, so the reader may
	// fail midway; only a reader that has reached its end is verified. After any error, Restore may be called again.
	Restore(state io.Reader) error
}

// Digester is a [Machine] whose replicas can be compared. A replica whose digest differs stops with [synod.ErrDiverged].
type Digester interface {
	// Digest returns bytes that are equal exactly for equal states, whatever the order of maps, and whether or not the state
	// was restored. The replica hashes them. No entry is applied meanwhile, so a large state should maintain a running hash.
	Digest() ([]byte, error)
}

// Scratcher is a [Machine] that can supply a second instance. Each release must show that it can restore its own snapshot.
// Without a scratch instance that test uses the machine itself, and a machine that has resumed from a position is not tested.
type Scratcher[R any] interface {
	// Scratch returns a new, empty machine with its own storage. The replica uses it on another goroutine, and closes it
	// afterwards if it is an [io.Closer].
	Scratch() (Machine[R], error)
}

// warnOfUnusedMethods points out an optional method with the wrong signature, which the compiler cannot notice. It is no error,
// because the machine may have the method for another purpose.
func warnOfUnusedMethods[R any](machine Machine[R]) {
	methods := reflect.TypeOf(machine)
	_, hasDigest := methods.MethodByName("Digest")
	if _, isDigester := machine.(Digester); hasDigest && !isDigester {
		slog.Warn("synod: the method Digest is not used, because it does not fit machine.Digester", "machine", methods.String())
	}
	_, hasScratch := methods.MethodByName("Scratch")
	if _, isScratcher := machine.(Scratcher[R]); hasScratch && !isScratcher {
		slog.Warn("synod: the method Scratch is not used, because it does not fit machine.Scratcher", "machine", methods.String())
	}
}
