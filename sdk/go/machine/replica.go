package machine

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"synod.dev/sdk/go/internal/link"
	"synod.dev/sdk/go/synod"
)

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
	link    *synod.ReplicaLink
	machine Machine[R]
	set     settings
	// ctx ends when the replica stops, with the reason as its cause.
	ctx  context.Context
	stop context.CancelCauseFunc
	// done is closed when its goroutines have ended.
	done       chan struct{}
	startIndex uint64
	status     *statusTracker

	// state guards the machine, as a read-write lock whose waits can be cancelled. mu guards the rest, and is taken after it.
	state     *semaphore.Weighted
	mu        sync.Mutex
	applied   uint64
	waiters   waiters
	proposals proposals[R]
}

// Start restores the newest checkpoint, and returns without waiting for the entries after it: see [Replica.WaitUntilCurrent].
// If the log has no checkpoint, the machine's state is first saved as the initial one, so that retention trims no entry that
// the state needs. That state must be the same at every replica. A used machine can be started again on the same log.
//
// The context bounds only this call. Without a deadline, the call fails if the member is silent for the client's timeout. The
// client must stay open, and may be used for other requests. After an error nothing is left running.
func Start[R any](ctx context.Context, client *synod.Client, machine Machine[R], options ...Option) (*Replica[R], error) {
	if ctx == nil || client == nil || machine == nil {
		return nil, invalid("ctx, client and machine must not be nil")
	}
	r := &Replica[R]{
		client: client, machine: machine, done: make(chan struct{}),
		state: semaphore.NewWeighted(exclusive), set: settings{entries: 10_000, interval: 5 * time.Minute},
	}
	if err := r.set.apply(options); err != nil {
		return nil, err
	}
	warnOfUnusedMethods(machine)
	r.link = synod.NewReplicaLink(client, link.Replica{Name: r.set.name, ID: 1 + rand.N[uint64](math.MaxUint64)})
	r.ctx, r.stop = context.WithCancelCause(context.Background())
	r.status = newStatusTracker(r.set.onStatus)
	r.applied, r.startIndex = r.set.position.Index, r.set.position.Index
	follower := newFollower(r)
	go follower.run()
	if err := follower.startup.wait(ctx, r.ctx, client.Timeout()); err != nil {
		r.stop(err)
		<-r.done
		return nil, err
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

// Done returns a channel that is closed when the replica has stopped: after Close, or because the machine failed or
// diverged, the log was restored or the client was closed.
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

// deadline returns that of a call which begins now, unless the replica has stopped.
func (r *Replica[R]) deadline(ctx context.Context) (time.Time, error) {
	if ctx == nil {
		return time.Time{}, invalid("ctx is nil")
	}
	deadline, ok := ctx.Deadline()
	if !ok {
		deadline = time.Now().Add(r.client.Timeout())
	}
	return deadline, r.stopped()
}

// begin returns the context of a call, which has a deadline, and also ends when the replica stops.
func (r *Replica[R]) begin(ctx context.Context) (context.Context, context.CancelFunc, error) {
	deadline, err := r.deadline(ctx)
	if err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	unlink := context.AfterFunc(r.ctx, cancel)
	return ctx, func() { unlink(); cancel() }, nil
}

// Query calls read when everything is applied that was acknowledged before the call, anywhere. read sees the state between
// two entries, and must not change it. Queries can run concurrently.
func (r *Replica[R]) Query(ctx context.Context, read func()) error { return r.query(ctx, read, false) }

// QueryLocal calls read with the state as it is here now, which may be behind. It works without a leader, but waits
// while a checkpoint is being restored.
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
	var index uint64
	if !local {
		if index, err = r.link.Sync(ctx); err != nil {
			return cmp.Or(r.stopped(), err)
		}
	}
	deadline, _ := ctx.Deadline()
	// The restore of an older checkpoint may take the state back between the wait and the lock.
	for isRead := false; !isRead; {
		if err := r.wait(ctx, deadline, index); err != nil {
			return err
		}
		err := r.locked(ctx, shared, func() error {
			if isRead = r.Applied() >= index; isRead {
				read()
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// Wait returns when the entry at index is applied here.
func (r *Replica[R]) Wait(ctx context.Context, index uint64) error {
	deadline, err := r.deadline(ctx)
	if err != nil {
		return err
	}
	return r.wait(ctx, deadline, index)
}

func (r *Replica[R]) wait(ctx context.Context, deadline time.Time, index uint64) error {
	r.mu.Lock()
	if r.applied >= index {
		r.mu.Unlock()
		return nil
	}
	reached := r.waiters.add(index)
	r.mu.Unlock()
	timer := time.NewTimer(time.Until(deadline))
	defer timer.Stop()
	select {
	case <-reached:
		return nil
	case <-timer.C:
	case <-ctx.Done():
	case <-r.ctx.Done():
	}
	return r.interrupted(cmp.Or(ctx.Err(), context.DeadlineExceeded), fmt.Sprintf("entry %d is not applied here yet", index))
}

// interrupted is the error of a wait whose context has ended for this cause, or whose replica has stopped.
func (r *Replica[R]) interrupted(cause error, what string) error {
	if err := r.stopped(); err != nil {
		return err
	}
	if cause == context.DeadlineExceeded {
		return &synod.Error{Reason: synod.ErrDeadline, Message: what}
	}
	return fmt.Errorf("machine: %s: %w", what, cause)
}

// locked gives use access to the machine, unless the replica has stopped.
func (r *Replica[R]) locked(ctx context.Context, weight int64, use func() error) error {
	if r.state.Acquire(ctx, weight) != nil {
		return r.interrupted(ctx.Err(), "the machine is busy")
	}
	defer r.state.Release(weight)
	if err := r.stopped(); err != nil {
		return err
	}
	return use()
}
