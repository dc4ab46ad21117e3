package synod

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"slices"

	"synod.dev/sdk/go/synodpb"
)

// LockUpdate is what a copy of the holders of many locks needs to be current.
type LockUpdate struct {
	// Reset: discard the copy first, because Locks are all holders.
	Reset bool
	// Locks are the holders that have arrived, changed their values or ended, in this order.
	Locks []LockInfo
	// Stale: the member is unreachable or cut off from the leader, so the copy may be out of date until the next update.
	Stale bool
}

// ApplyTo updates a copy of the holders, by the names of their locks. It must not be nil.
func (u LockUpdate) ApplyTo(holders map[string]LockInfo) {
	if u.Reset {
		clear(holders)
	}
	for _, lock := range u.Locks {
		if lock.Ended {
			delete(holders, lock.Name)
		} else {
			holders[lock.Name] = lock
		}
	}
}

// WatchLocks iterates over updates of the locks whose names begin with prefix, until the context ends: all holders, then
// each arrival and end. Whenever changes may have been missed, it has all holders again. An error is the last element.
func (c *Client) WatchLocks(ctx context.Context, prefix string) iter.Seq2[LockUpdate, error] {
	open := func(ctx context.Context) iter.Seq2[*synodpb.WatchLocksResponse, *Error] {
		return messages(ctx, c.locks.WatchLocks, &synodpb.WatchLocksRequest{Prefix: prefix})
	}
	return func(yield func(LockUpdate, error) bool) {
		watcher := prefixWatcher{yield: yield}
		if err := cmp.Or(validContext(ctx), validText("prefix", prefix)); err != nil {
			yield(LockUpdate{}, err)
		} else if err := follow(ctx, c, nil, open, watcher.receive, watcher.reportStale); err != nil {
			yield(LockUpdate{}, err)
		}
	}
}

type prefixWatcher struct {
	yield func(LockUpdate, error) bool
	// snapshot has the holders so far, while a list is incomplete.
	snapshot map[string]LockInfo
	// isCurrent: the caller has a copy that it takes to be up to date.
	isCurrent bool
}

func (w *prefixWatcher) receive(message *synodpb.WatchLocksResponse) bool {
	var update LockUpdate
	for _, change := range message.GetChanges() {
		lock := lockInfoOf(change.GetLock())
		lock.Ended = change.GetEnded()
		update.Locks = append(update.Locks, lock)
	}
	if message.GetRestart() {
		w.snapshot = map[string]LockInfo{}
	}
	if w.snapshot == nil {
		return len(update.Locks) == 0 || w.yield(update, nil)
	}
	update.ApplyTo(w.snapshot)
	if !message.GetComplete() {
		return true
	}
	all := slices.SortedFunc(maps.Values(w.snapshot), func(a, b LockInfo) int { return cmp.Compare(a.Name, b.Name) })
	w.snapshot, w.isCurrent = nil, true
	return w.yield(LockUpdate{Reset: true, Locks: all}, nil)
}

func (w *prefixWatcher) reportStale() bool {
	isNews := w.isCurrent
	w.isCurrent = false
	return !isNews || w.yield(LockUpdate{Stale: true}, nil)
}
