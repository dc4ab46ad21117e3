// Package machine replicates an application's state: every replica applies the log's entries in their order, and so has
// the same state.
//
// Write a [Machine], and start a [Replica] of it beside each member. [Replica.Propose] appends a command and returns what
// Apply returned for it. [Replica.Query] reads the state, and sees everything that was acknowledged before. The replica
// begins with the newest checkpoint, follows the log across faults, and saves checkpoints while its member leads or its client is remote, so that
// the log can be trimmed.
package machine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"synod.dev/sdk/go/synod"
)

// Machine is an application's state and what changes it. R is the result of a command. The replica calls the methods one
// at a time, and never while a query runs. They may call the client, but must not wait for their own replica. A panic, or
// an error other than [ErrInvalidEntry] from Apply, stops the replica with [ErrMachineFailed].
type Machine[R any] interface {
	// Apply changes the state by an entry. It must depend on the state and the entry alone: no clock, no randomness.
	// Return a rejection by the application as part of R.
	Apply(entry synod.Entry) (R, error)
	// Snapshot captures the state as it is now. It is written later, while further entries are applied. A *bytes.Buffer
	// with the encoded state will do.
	Snapshot() (io.WriterTo, error)
	// Restore replaces the whole state by one that a Snapshot wrote. A start from a checkpoint calls it.
	Restore(state io.Reader) error
}

// Option changes how a replica works.
type Option func(*settings)

type settings struct {
	name     string
	entries  uint64
	interval time.Duration
	query    *synod.Query
	position synod.Position
	// positionTime is the time of the entry at position; zero if it is unknown.
	positionTime time.Time
}

// Follow makes only the matches of a query commands: other entries, and their removal, do not concern the replica. It needs
// [CheckpointName], and all replicas of that name must have the same query.
func Follow(query synod.Query) Option { return func(s *settings) { s.query = &query } }

// ResumeAfter gives the last entry that a machine with a stored state has applied. The replica continues after it, and
// restores a checkpoint only if the log no longer has the later entries. The zero value is no position. [Start] fails with
// [synod.ErrOtherLog] if the position is of another log, or beyond this log's end.
func ResumeAfter(position synod.Position) Option { return func(s *settings) { s.position = position } }

// PositionTime gives the time of the entry of [ResumeAfter]. With it, [Start] also detects a log that was rolled back and has
// since grown past the position.
func PositionTime(applied time.Time) Option { return func(s *settings) { s.positionTime = applied } }

// CheckpointName sets the name of the replica's checkpoints: see [synod.Checkpoint].
func CheckpointName(name string) Option { return func(s *settings) { s.name = name } }

// CheckpointEvery saves a checkpoint after this many entries, at least 1. The default is 10,000.
func CheckpointEvery(entries uint64) Option { return func(s *settings) { s.entries = entries } }

// CheckpointInterval saves a checkpoint after this interval if there are new entries. It must be more than 0; the default is 5
// minutes.
func CheckpointInterval(interval time.Duration) Option {
	return func(s *settings) { s.interval = interval }
}

func (s *settings) apply(options []Option) error {
	for at, option := range options {
		if option == nil {
			return invalid(fmt.Sprintf("options[%d] is nil", at))
		}
		option(s)
	}
	if s.query != nil && s.name == "" {
		return invalid("Follow needs CheckpointName, so that the replica never restores another machine's state")
	}
	if s.entries == 0 || s.interval <= 0 {
		return invalid(fmt.Sprintf("CheckpointEvery (%d) and CheckpointInterval (%v) must be more than 0", s.entries, s.interval))
	}
	return nil
}

// The weights in the semaphore that guards the machine.
const (
	shared    = 1
	exclusive = math.MaxInt32
)

// errClosed is the cause of a replica that [Replica.Close] has stopped.
var errClosed = closed("replica")

// Replica is a machine that follows the log. Its warnings go to the default logger of log/slog.
type Replica[R any] struct {
	client  *synod.Client
	machine Machine[R]
	set     settings
	// ctx ends when the replica stops, with the reason as its cause.
	ctx  context.Context
	stop context.CancelCauseFunc
	// done is closed when its goroutines have ended.
	done       chan struct{}
	startIndex uint64

	// saves: it saves checkpoints, because its member leads or the client is remote. due has a token if one may be due.
	saves, remote atomic.Bool
	due           chan struct{}
	// saved is the index of the newest checkpoint that the replica knows.
	saved atomic.Uint64

	// state guards the machine, as a read-write lock whose waits can be cancelled. mu guards the rest, and is taken after it.
	state     *semaphore.Weighted
	mu        sync.Mutex
	applied   uint64
	waiters   waiters
	proposals proposals[R]
}

// Start restores the newest checkpoint, and returns without waiting for the entries after it. If the log has no
// checkpoint, it first saves the machine's state as the initial one, at index 0, so that retention trims no entry that the
// state needs. That state must be the same at every replica. A used machine can be started again on the same log.
// If entries outside its query were removed already, it applies the commands up to there, and saves that state instead.
//
// The context bounds only this call. The client must stay open, and may be used for other requests. After an error
// nothing is left running.
func Start[R any](ctx context.Context, client *synod.Client, machine Machine[R], options ...Option) (*Replica[R], error) {
	if ctx == nil || client == nil || machine == nil {
		return nil, invalid("ctx, client and machine must not be nil")
	}
	r := &Replica[R]{
		client: client, machine: machine, done: make(chan struct{}), due: make(chan struct{}, 1),
		state: semaphore.NewWeighted(exclusive), set: settings{entries: 10_000, interval: 5 * time.Minute},
	}
	if err := r.set.apply(options); err != nil {
		return nil, err
	}
	r.ctx, r.stop = context.WithCancelCause(context.Background())
	entries, err := r.resume(ctx)
	if err != nil {
		r.stop(err)
		return nil, err
	}
	r.startIndex = r.applied
	var others sync.WaitGroup
	others.Go(r.watchRole)
	others.Go(r.saveCheckpoints)
	go func() {
		r.stop(r.follow(entries))
		others.Wait()
		close(r.done)
	}()
	if r.set.query != nil && r.saved.Load() == 0 {
		if err := r.protectCommands(ctx); err != nil {
			_ = r.Close()
			return nil, err
		}
	}
	return r, nil
}

// Close stops the replica, cancels the appends of its pending proposals, and waits for a running Apply. Later calls fail
// with [synod.ErrClosed]. It always returns nil.
func (r *Replica[R]) Close() error {
	r.stop(errClosed)
	r.cancelProposals()
	<-r.done
	return nil
}

// Done returns a channel that is closed when the replica has stopped: after Close, or because the machine failed, the log
// was restored or the client was closed.
func (r *Replica[R]) Done() <-chan struct{} { return r.done }

// Err says why the replica has stopped. It is nil while it runs, and if Close stopped it.
func (r *Replica[R]) Err() error {
	if err := r.stopped(); err != errClosed {
		return err
	}
	return nil
}

// stopped returns the error of every call once the replica has stopped.
func (r *Replica[R]) stopped() error {
	select {
	case <-r.client.Done():
		r.stop(closed("client"))
	default:
	}
	return context.Cause(r.ctx)
}

// StartIndex returns the index of the checkpoint or position that the replica started from.
func (r *Replica[R]) StartIndex() uint64 { return r.startIndex }

// Applied returns the index of the last entry that is applied.
func (r *Replica[R]) Applied() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.applied
}

// bounded returns the context of a call, which has a deadline, unless the replica has stopped.
func (r *Replica[R]) bounded(ctx context.Context) (context.Context, context.CancelFunc, error) {
	if ctx == nil {
		return nil, nil, invalid("ctx is nil")
	}
	if err := r.stopped(); err != nil {
		return nil, nil, err
	}
	deadline, ok := ctx.Deadline()
	if !ok {
		deadline = time.Now().Add(r.client.Timeout())
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	return ctx, cancel, nil
}

// begin is like bounded, but the context also ends when the replica stops.
func (r *Replica[R]) begin(ctx context.Context) (context.Context, context.CancelFunc, error) {
	ctx, cancel, err := r.bounded(ctx)
	if err != nil {
		return nil, nil, err
	}
	unlink := context.AfterFunc(r.ctx, cancel)
	return ctx, func() { unlink(); cancel() }, nil
}

// Query calls read when everything is applied that was acknowledged before the call, anywhere. read sees the state between
// two entries, and must not change it. Queries can run concurrently.
func (r *Replica[R]) Query(ctx context.Context, read func()) error { return r.query(ctx, read, false) }

// QueryLocal calls read with the state as it is here now, which may be behind. It works without a leader.
func (r *Replica[R]) QueryLocal(ctx context.Context, read func()) error {
	return r.query(ctx, read, true)
}

func (r *Replica[R]) query(ctx context.Context, read func(), local bool) error {
	if read == nil {
		return invalid("read is nil")
	}
	ctx, cancel, err := r.begin(ctx)
	if err != nil {
		return err
	}
	defer cancel()
	if !local {
		tail, err := r.readIndex(ctx)
		if err != nil {
			return cmp.Or(r.stopped(), err)
		}
		if err := r.wait(ctx, tail); err != nil {
			return err
		}
	}
	return r.locked(ctx, shared, func() error { read(); return nil })
}

// readIndex returns the index that a linearizable query waits for. The tail would do, but a subscription reports its progress
// over entries that do not match only about once a second.
func (r *Replica[R]) readIndex(ctx context.Context) (uint64, error) {
	if r.set.query != nil {
		applied := r.Applied()
		index, err := r.findCommand(ctx, synod.FromIndex(applied+1))
		if err == nil && index == 0 {
			return applied, nil
		}
		if err == nil {
			index, err = r.findCommand(ctx, synod.Reverse())
		}
		if index > 0 || err != nil && !errors.Is(err, synod.ErrCompacted) {
			return index, err
		}
	}
	return r.client.Tail(ctx, synod.Linearizable)
}

// findCommand returns the index of the first match of a read; 0 if there is none.
func (r *Replica[R]) findCommand(ctx context.Context, from synod.ReadOption) (uint64, error) {
	for entry, err := range r.client.Read(ctx, from, *r.set.query, synod.Raw, synod.Limit(1)) {
		return entry.Index, err
	}
	return 0, nil
}

// Wait returns when the entry at index is applied here.
func (r *Replica[R]) Wait(ctx context.Context, index uint64) error {
	ctx, cancel, err := r.bounded(ctx)
	if err != nil {
		return err
	}
	defer cancel()
	return r.wait(ctx, index)
}

func (r *Replica[R]) wait(ctx context.Context, index uint64) error {
	r.mu.Lock()
	if r.applied >= index {
		r.mu.Unlock()
		return nil
	}
	reached := r.waiters.add(index)
	r.mu.Unlock()
	select {
	case <-reached:
		return nil
	case <-ctx.Done():
	case <-r.ctx.Done():
	}
	return r.interrupted(ctx, fmt.Sprintf("entry %d is not applied here yet", index))
}

// interrupted is the error of a wait whose context has ended, or whose replica has stopped.
func (r *Replica[R]) interrupted(ctx context.Context, what string) error {
	if err := r.stopped(); err != nil {
		return err
	}
	if ctx.Err() == context.DeadlineExceeded {
		return &synod.Error{Reason: synod.ErrDeadline, Message: what}
	}
	return fmt.Errorf("machine: %s: %w", what, ctx.Err())
}

// locked gives use access to the machine, unless the replica has stopped.
func (r *Replica[R]) locked(ctx context.Context, weight int64, use func() error) error {
	if r.state.Acquire(ctx, weight) != nil {
		return r.interrupted(ctx, "the machine is busy")
	}
	defer r.state.Release(weight)
	if err := r.stopped(); err != nil {
		return err
	}
	return use()
}

// call runs a method of the machine. A failure stops the replica before a query can see the state.
func (r *Replica[R]) call(name string, index uint64, method func() error) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("panic: %v\n%s", cause, debug.Stack())
		}
		if err != nil {
			r.stop(&EntryError{Index: index, Err: fmt.Errorf("%w in %s: %w", ErrMachineFailed, name, err)})
			err = r.stopped()
		}
	}()
	return method()
}
