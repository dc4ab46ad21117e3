package machine

import (
	"context"
	"log/slog"

	"synod.dev/sdk/go/synodpb"
)

// restore replaces the state by a checkpoint, and reports the outcome.
func (f *follower[R]) restore(stream context.Context, id uint64, instruction *synodpb.RestoreCheckpoint) error {
	if err := f.discardState(); err != nil {
		return err
	}
	index := instruction.GetCheckpoint().GetIndex()
	if err := f.restoreCheckpoint(f.machine, instruction.GetCheckpoint()); err != nil {
		return f.reportFailedRestore(stream, id, index, err)
	}
	f.defineState(index)
	return f.compare(stream, id, instruction.GetFingerprint())
}

// discardState takes the machine until the next successful restore.
func (f *follower[R]) discardState() error {
	if f.isUndefined {
		return nil
	}
	if err := f.state.Acquire(f.ctx, exclusive); err != nil {
		return err
	}
	f.isUndefined, f.isStored = true, false
	return nil
}

// defineState releases the machine, which now has the state at the index.
func (f *follower[R]) defineState(index uint64) {
	if !f.isStarted {
		f.startIndex = index
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.applied = index
	// After the restore of an older checkpoint, the later entries are applied again.
	later, _ := f.proposals.search(index + 1)
	clear(f.proposals.results[later:])
	f.proposals.results = f.proposals.results[:later]
	f.waiters.reach(index)
	f.isUndefined = false
	f.state.Release(exclusive)
}

// restoreCheckpoint streams a checkpoint into the machine or its scratch instance.
func (f *follower[R]) restoreCheckpoint(target Machine[R], checkpoint *synodpb.Checkpoint) error {
	state, err := f.link.Fetch(f.ctx, checkpoint)
	if err != nil {
		return err
	}
	defer state.Close()
	return restoreFrom(target, checkpoint.GetIndex(), state)
}

// reportFailedRestore returns nil if the member offers another checkpoint.
func (f *follower[R]) reportFailedRestore(stream context.Context, id, index uint64, cause error) error {
	report := &synodpb.ReportReplicaRequest{Id: id, Failure: synodpb.ReplicaFailure_REPLICA_FAILURE_TRANSFER, FailedAt: index}
	failed, isFault := cause.(*fault)
	if isFault {
		report.Failure = failed.failure
	}
	response, err := f.link.Report(stream, report)
	switch {
	case err != nil:
		// Only the member knows whether an older checkpoint would do, so the next stream decides.
		return err
	case response.GetContinues():
		slog.Warn("synod: cannot restore a checkpoint, and will try another", "index", index, "error", cause)
		return nil
	case isFault:
		f.stop(failed.EntryError)
	}
	return cause
}
