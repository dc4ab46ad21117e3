// Package link has the key to synod.ReplicaLink. That type must be exported for package machine, but only this module can
// name the argument of its constructor, so no application comes to depend on it.
package link

import (
	"context"

	"synod.dev/sdk/go/synodpb"
)

// Replica identifies a replica to its member.
type Replica struct {
	// Name is the name of the machine and of its checkpoints; empty for the default.
	Name string
	// ID is a random number other than 0.
	ID uint64
}

// Follower executes the instructions of a replica's streams, on one goroutine. E is synod.Entry, which this package cannot
// import.
type Follower[E any] interface {
	// Describe returns the request for the next stream, without the replica's identity and query.
	Describe() *synodpb.FollowMachineRequest
	// Execute carries out one instruction, whose entries are decoded separately. The context ends with the stream. An error
	// counts as an error of the stream.
	Execute(stream context.Context, instruction *synodpb.FollowMachineResponse, entries []E) error
	// Disconnected says that the stream has failed, and will be opened again.
	Disconnected(cause error)
}
