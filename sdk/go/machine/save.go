package machine

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"

	"synod.dev/sdk/go/synod"
	"synod.dev/sdk/go/synodpb"
)

// Checkpoint saves the state as it is now, in addition to the checkpoints that the member asks for. After a broken transfer
// it takes a new snapshot and tries again, for up to two minutes or until the context ends.
func (r *Replica[R]) Checkpoint(ctx context.Context) (synod.Checkpoint, error) {
	if ctx == nil {
		return synod.Checkpoint{}, invalid("ctx is nil")
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.ctx, cancel)()
	saved, err := r.link.RetryUpload(ctx, func() (synod.Checkpoint, error) {
		taken, err := r.capture(ctx, 0, r.takeSnapshotWithDigest)
		if err != nil {
			return synod.Checkpoint{}, err
		}
		return r.upload(ctx, taken, *r.status.ticket.Load())
	})
	if err != nil {
		err = r.stopIfFault(0, err)
		return synod.Checkpoint{}, cmp.Or(r.stopped(), err)
	}
	return saved, nil
}

// capture holds the machine for as long as take runs.
func (r *Replica[R]) capture(ctx context.Context, id uint64, take func() (*snapshot, error)) (taken *snapshot, err error) {
	err = r.hold(ctx, id, func() (err error) {
		taken, err = take()
		return err
	})
	return taken, err
}

// upload saves a snapshot as a checkpoint, and closes it.
func (r *Replica[R]) upload(ctx context.Context, taken *snapshot, ticket []byte) (synod.Checkpoint, error) {
	defer taken.close()
	begin := &synodpb.SaveBegin{Index: taken.index, Ticket: ticket, Fingerprint: taken.fingerprint}
	return r.link.Upload(ctx, begin, func(target io.Writer) error { return taken.writeTo(ctx, target) })
}

// save takes a snapshot, and uploads it while further entries are applied.
func (f *follower[R]) save(stream context.Context, id uint64, ticket []byte) error {
	if f.isBusy.Load() {
		return f.decline(stream, id)
	}
	taken, err := f.capture(f.ctx, id, f.takeSnapshotWithDigest)
	if err != nil {
		return err
	}
	f.inBackground(stream, id, func(report *synodpb.ReportReplicaRequest) error {
		report.Fingerprint = taken.fingerprint
		_, err := f.upload(f.ctx, taken, ticket)
		if _, isFault := err.(*fault); err == nil || isFault || f.stopped() != nil {
			return err
		}
		if !isSuperseded(err) {
			slog.Warn("synod: cannot save a checkpoint", "index", taken.index, "error", err)
		}
		report.Failure, report.FailedAt = synodpb.ReplicaFailure_REPLICA_FAILURE_TRANSFER, taken.index
		return nil
	})
	return nil
}

// isSuperseded reports whether the log has moved on during an upload, which is normal and needs no warning.
func isSuperseded(err error) bool {
	return errors.Is(err, synod.ErrCompacted) || errors.Is(err, synod.ErrConflict) && errors.Is(err, synod.ResourceCheckpoint)
}
