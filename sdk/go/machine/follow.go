package machine

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"time"

	"synod.dev/sdk/go/synod"
)

// maxJitter is the longest delay of a remote replica before it saves a checkpoint.
const maxJitter = 2 * time.Second

// idleInterval is how often a replica with a query notes its progress over entries that do not match.
const idleInterval = time.Second

// timePrecision bounds the rounding of a stored time.
const timePrecision = time.Millisecond

// follow applies entries until the replica stops, and returns why.
func (r *Replica[R]) follow(entries *synod.Subscription) error {
	for {
		err := r.applyAll(entries)
		if !errors.Is(err, synod.ErrCompacted) || r.stopped() != nil {
			return err
		}
		// A replica that is far behind finds its next entry trimmed, and continues from a newer checkpoint.
		err = r.retry("restore a checkpoint", func() (err error) {
			entries, err = r.restoreAndSubscribe(r.ctx)
			return err
		})
		if err != nil {
			return err
		}
	}
}

// retry repeats an attempt until it succeeds, or the replica cannot continue.
func (r *Replica[R]) retry(what string, attempt func() error) error {
	for delay := time.Second; ; delay = min(2*delay, 30*time.Second) {
		err := attempt()
		if err == nil {
			return nil
		}
		isOutOfOrder := errors.Is(err, synod.ErrInternal) && errors.Is(err, synod.ResourceIndex)
		if isOutOfOrder || errors.Is(err, synod.ErrOtherLog) || errors.Is(err, synod.ErrCompacted) {
			r.stop(err)
		}
		if err := r.stopped(); err != nil {
			return err
		}
		slog.Warn("synod: cannot "+what+", and will retry", "error", err)
		select {
		case <-time.After(delay):
		case <-r.ctx.Done():
			return r.stopped()
		}
	}
}

func (r *Replica[R]) applyAll(entries *synod.Subscription) error {
	defer entries.Close()
	for {
		entry, err := r.nextCommand(entries)
		if err == nil {
			err = r.locked(r.ctx, exclusive, func() error { return r.apply(entry) })
		}
		if err != nil {
			return err
		}
		if r.saves.Load() && r.unsaved() >= r.set.entries {
			r.remind()
		}
	}
}

// nextCommand waits for an entry. Meanwhile the position passes other entries, so that checkpoints do not hold those for ever.
func (r *Replica[R]) nextCommand(entries *synod.Subscription) (synod.Entry, error) {
	if r.set.query == nil {
		return entries.Next(r.ctx)
	}
	for {
		wait, cancel := context.WithTimeout(r.ctx, idleInterval)
		entry, err := entries.Next(wait)
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) {
			return entry, err
		}
		r.mu.Lock()
		r.applied = max(r.applied, entries.Through())
		r.waiters.reach(r.applied)
		r.mu.Unlock()
		r.remind()
	}
}

func (r *Replica[R]) apply(entry synod.Entry) error {
	out := outcome[R]{index: entry.Index}
	err := r.call("Apply", entry.Index, func() error {
		if entry.System {
			return nil
		}
		result, err := r.machine.Apply(entry)
		if errors.Is(err, ErrInvalidEntry) {
			slog.Warn("synod: skipping an invalid entry", "index", entry.Index, "error", err)
			out.err = &EntryError{Index: entry.Index, Err: err}
			return nil
		}
		out.result = result
		return err
	})
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.applied = entry.Index
	r.proposals.results = append(r.proposals.results, out)
	r.proposals.trim()
	r.waiters.reach(entry.Index)
	return nil
}

// subscribe is raw, because every replica must apply the same entries, whenever it reads them.
func (r *Replica[R]) subscribe(ctx context.Context) (*synod.Subscription, error) {
	options := []synod.SubscribeOption{synod.Raw}
	if r.set.query != nil {
		options = append(options, *r.set.query)
	}
	return r.client.Subscribe(ctx, synod.FromIndex(r.Applied()+1), options...)
}

// resume continues from the machine's position if it has one and the log has the later entries, or else from a checkpoint.
func (r *Replica[R]) resume(ctx context.Context) (*synod.Subscription, error) {
	if r.set.position.Index == 0 {
		return r.restoreAndSubscribe(ctx)
	}
	if err := r.checkPosition(ctx); err != nil {
		return nil, err
	}
	r.applied = r.set.position.Index
	if _, err := r.ensureCheckpoint(ctx); err != nil {
		return nil, err
	}
	entries, err := r.subscribe(ctx)
	if errors.Is(err, synod.ErrCompacted) {
		return r.restoreAndSubscribe(ctx)
	}
	return entries, err
}

// checkPosition fails unless the machine's state was built from this log.
func (r *Replica[R]) checkPosition(ctx context.Context) error {
	if err := r.client.CheckPosition(ctx, r.set.position); err != nil || r.set.positionTime.IsZero() {
		return err
	}
	// Times never decrease along a log. A later time at or before the position was therefore appended after a rollback.
	from := synod.FromIndex(r.set.position.Index)
	for entry, err := range r.client.Read(ctx, from, synod.Reverse(), synod.RetainedOnly, synod.Limit(1)) {
		if err != nil {
			return err
		}
		if entry.Time.Sub(r.set.positionTime) >= timePrecision {
			const message = "the log was rolled back, and has another entry at the position: rebuild your copy, without a position"
			return &synod.Error{Reason: synod.ErrOtherLog, Message: message}
		}
	}
	return nil
}

func (r *Replica[R]) restoreAndSubscribe(ctx context.Context) (*synod.Subscription, error) {
	var trimmedIndex uint64
	for {
		exists, err := r.ensureCheckpoint(ctx)
		if exists {
			err = r.restore(ctx)
		}
		if err != nil {
			return nil, err
		}
		entries, err := r.subscribe(ctx)
		if !errors.Is(err, synod.ErrCompacted) {
			return entries, err
		}
		if r.Applied() < trimmedIndex {
			return nil, trimmed(err)
		}
		// A newer checkpoint may have allowed the trim.
		trimmedIndex = r.Applied() + 1
	}
}

func trimmed(cause error) error {
	return fmt.Errorf("machine: entries were removed without a checkpoint that covers them: if they were not this machine's "+
		"commands, give the replica a query that a retention rule keeps, and run `synod admin accept-loss` for its types; "+
		"otherwise restore a backup, or save a checkpoint: %w", cause)
}

// ensureCheckpoint saves the machine's state if the log has no checkpoint and the grant allows it, and returns
// whether there is one now. Unlike a transfer, its first request ends at the client's timeout if the member cannot be reached.
func (r *Replica[R]) ensureCheckpoint(ctx context.Context) (bool, error) {
	listed, err := r.client.Checkpoints(ctx, r.set.name, synod.Linearizable)
	if len(listed) > 0 {
		r.saved.Store(listed[len(listed)-1].Index)
	}
	if err != nil || len(listed) > 0 {
		return err == nil, err
	}
	_, rejection := r.Checkpoint(ctx)
	if errors.Is(rejection, synod.ErrPermissionDenied) {
		slog.Warn("synod: the log has no checkpoint, so retention may trim entries that replicas need", "error", rejection)
		return false, nil
	}
	isSuperseded := errors.Is(rejection, synod.ErrConflict) && errors.Is(rejection, synod.ResourceCheckpoint)
	if !isSuperseded && !errors.Is(rejection, synod.ErrCompacted) {
		return rejection == nil, rejection
	}
	if listed, err = r.client.Checkpoints(ctx, r.set.name, synod.Linearizable); err != nil || len(listed) > 0 {
		return err == nil, err
	}
	// The subscription fails if a command is missing. Otherwise protectCommands saves a later state.
	return false, nil
}

// protectCommands returns once there is a checkpoint, or the grant may not save any. The log accepts none before its last
// removal, so a new replica with a query has to get past that first.
func (r *Replica[R]) protectCommands(ctx context.Context) error {
	var removed uint64
	for r.stopped() == nil {
		// This request also ends the wait if the log becomes unreachable, or ctx ends.
		if listed, err := r.client.Checkpoints(ctx, r.set.name, synod.Linearizable); err != nil || len(listed) > 0 {
			return err
		}
		wait, cancel := context.WithTimeout(ctx, idleInterval)
		isReached := r.wait(wait, removed) == nil
		cancel()
		if !isReached {
			continue
		}
		_, err := r.Checkpoint(ctx)
		failure, ok := errors.AsType[*synod.Error](err)
		switch {
		case ok && failure.FirstIndex > 0:
			removed = failure.FirstIndex - 1
		case ok && failure.Checkpoint > 0, errors.Is(err, synod.ErrPermissionDenied):
			return nil
		default:
			return err
		}
	}
	return r.stopped()
}

// restore replaces the state by the newest checkpoint, unless the replica has applied later entries.
func (r *Replica[R]) restore(ctx context.Context) error {
	state, err := r.client.NewestCheckpoint(ctx, r.set.name, synod.Linearizable)
	if err != nil {
		return err
	}
	defer state.Close()
	index := state.Checkpoint.Index
	if index < r.Applied() {
		return nil
	}
	// The machine gets a state only after its digest is verified.
	whole := &spool{most: memory}
	defer whole.close()
	if _, err := io.Copy(whole, state); err != nil {
		return err
	}
	reader, err := whole.reader()
	if err != nil {
		return err
	}
	return r.locked(ctx, exclusive, func() error {
		if err := r.call("Restore", index, func() error { return r.machine.Restore(reader) }); err != nil {
			return err
		}
		r.saved.Store(index)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.applied = index
		// What was applied elsewhere has no results here.
		r.proposals.results = nil
		r.waiters.reach(index)
		return nil
	})
}

// unsaved is the number of entries after the newest checkpoint.
func (r *Replica[R]) unsaved() uint64 {
	saved := r.saved.Load()
	return max(r.Applied(), saved) - saved
}

func (r *Replica[R]) remind() {
	select {
	case r.due <- struct{}{}:
	default:
	}
}

// watchRole tracks whether the member leads, until the replica stops.
func (r *Replica[R]) watchRole() {
	_ = r.retry("watch the role", func() error {
		for role, err := range r.client.WatchRole(r.ctx) {
			r.remote.Store(role.Remote)
			r.saves.Store(role.Leads || role.Remote)
			if err != nil {
				return err
			}
			r.remind()
		}
		return nil
	})
}

// saveCheckpoints saves the state while the member leads or the client is remote, until the replica stops.
func (r *Replica[R]) saveCheckpoints() {
	ticker := time.NewTicker(r.set.interval)
	defer ticker.Stop()
	for denied := false; !denied; {
		least := r.set.entries
		select {
		case <-r.ctx.Done():
			return
		case <-r.due:
		case <-ticker.C:
			least = 1
		}
		_ = r.retry("save a checkpoint", func() error {
			if !r.saves.Load() || r.unsaved() < least {
				return nil
			}
			if r.remote.Load() {
				if found, err := r.awaitOtherReplica(); found || err != nil {
					return err
				}
			}
			_, err := r.Checkpoint(r.ctx)
			if denied = errors.Is(err, synod.ErrPermissionDenied); denied {
				slog.Warn("synod: this replica saves no checkpoints", "error", err)
				return nil
			}
			// Another replica has saved a newer one.
			if failure, ok := errors.AsType[*synod.Error](err); ok && failure.Checkpoint > 0 {
				r.saved.Store(failure.Checkpoint)
				return nil
			}
			return err
		})
	}
}

// awaitOtherReplica returns whether another replica saves a checkpoint first. Remote replicas have no leader, and are all
// due at the same entry, so each waits for a random time.
func (r *Replica[R]) awaitOtherReplica() (bool, error) {
	select {
	case <-time.After(rand.N(maxJitter)):
	case <-r.ctx.Done():
	}
	listed, err := r.client.Checkpoints(r.ctx, r.set.name, synod.Linearizable)
	if len(listed) == 0 || listed[len(listed)-1].Index <= r.saved.Load() {
		return false, err
	}
	r.saved.Store(listed[len(listed)-1].Index)
	return true, nil
}

// Checkpoint saves the state as it is now, whether or not the member leads. Its timeout is that of
// [synod.Client.SaveCheckpoint].
func (r *Replica[R]) Checkpoint(ctx context.Context) (synod.Checkpoint, error) {
	if ctx == nil {
		return synod.Checkpoint{}, invalid("ctx is nil")
	}
	var snapshot io.WriterTo
	var index uint64
	err := r.locked(ctx, exclusive, func() error {
		index = r.Applied()
		return r.call("Snapshot", index, func() (err error) { snapshot, err = r.machine.Snapshot(); return err })
	})
	if err != nil {
		return synod.Checkpoint{}, err
	}
	whole := &spool{most: memory}
	defer whole.close()
	// An error of WriteTo may be that of the temporary file, so only a panic stops the replica.
	if failed := r.call("WriteTo", index, func() error { _, err = snapshot.WriteTo(whole); return nil }); failed != nil {
		return synod.Checkpoint{}, failed
	}
	if err != nil {
		return synod.Checkpoint{}, fmt.Errorf("machine: write the snapshot at %d: %w", index, err)
	}
	reader, err := whole.reader()
	if err != nil {
		return synod.Checkpoint{}, err
	}
	checkpoint, err := r.client.SaveCheckpoint(ctx, r.set.name, index, reader)
	if err == nil {
		r.saved.Store(index)
	}
	return checkpoint, err
}
