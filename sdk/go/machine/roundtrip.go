package machine

import (
	"bytes"
	"context"
	"errors"
	"io"

	"synod.dev/sdk/go/synodpb"
)

// headStart is how much of a snapshot is written before its restore begins. A smaller snapshot is then complete and closed, so
// it cannot hold a lock that the same machine's Restore needs.
const headStart = 8 << 20

// test shows that this release can restore its own snapshot. The member compares the fingerprints from before and after.
func (f *follower[R]) test(stream context.Context, id uint64, checkpoint *synodpb.Checkpoint) error {
	if f.isBusy.Load() {
		return f.decline(stream, id)
	}
	taken, err := f.capture(f.ctx, id, f.takeSnapshotWithDigest)
	if err != nil {
		return err
	}
	scratcher, hasScratch := f.machine.(Scratcher[R])
	if !hasScratch {
		return f.testInPlace(stream, id, taken)
	}
	scratch, err := f.newScratch(id, scratcher)
	if err != nil {
		taken.close()
		return err
	}
	f.inBackground(stream, id, func(report *synodpb.ReportReplicaRequest) error {
		defer dispose("a scratch instance", scratch)
		if err := f.roundTrip(taken, scratch, report); err != nil {
			return err
		}
		// Another release may have saved the checkpoint, so a failure here says nothing about this one.
		if checkpoint != nil && f.restoreCheckpoint(scratch, checkpoint) == nil {
			if fingerprint, err := digestOf(scratch, checkpoint.GetIndex()); err == nil {
				report.CheckpointFingerprint = fingerprint
			}
		}
		return nil
	})
	return nil
}

// testInPlace restores the snapshot into the machine itself. The result is not trusted, so the member sends a restore next.
func (f *follower[R]) testInPlace(stream context.Context, id uint64, taken *snapshot) error {
	if err := f.discardState(); err != nil {
		taken.close()
		return err
	}
	report := &synodpb.ReportReplicaRequest{Id: id}
	if err := f.roundTrip(taken, f.machine, report); err != nil {
		return f.stopIfFault(id, err)
	}
	return f.report(stream, report)
}

func (f *follower[R]) newScratch(id uint64, scratcher Scratcher[R]) (scratch Machine[R], err error) {
	err = f.hold(f.ctx, id, func() error {
		return scratchMethod.call(f.Applied(), func() (err error) {
			if scratch, err = scratcher.Scratch(); err != nil {
				return err
			}
			return checkScratch(f.machine, scratch)
		})
	})
	return scratch, err
}

func checkScratch[R any](machine, scratch Machine[R]) error {
	if scratch == nil {
		return errors.New("it returned nil")
	}
	_, needsDigest := machine.(Digester)
	if _, hasDigest := scratch.(Digester); needsDigest && !hasDigest {
		return errors.New("it returned a machine without the method Digest")
	}
	return nil
}

// roundTrip restores a snapshot into the target, closes the snapshot, and puts both fingerprints into the report.
func (f *follower[R]) roundTrip(taken *snapshot, target Machine[R], report *synodpb.ReportReplicaRequest) (err error) {
	source, sink := io.Pipe()
	go func() {
		err := taken.writeTo(f.ctx, sink)
		taken.close()
		sink.CloseWithError(err)
	}()
	// Both paths read the pipe to its end, so the goroutine never outlives this call.
	var head bytes.Buffer
	if _, err := io.CopyN(&head, source, headStart); err != nil && err != io.EOF {
		return err
	}
	if err := restoreFrom(target, taken.index, io.MultiReader(&head, source)); err != nil {
		return err
	}
	report.Fingerprint = taken.fingerprint
	report.RestoredFingerprint, err = digestOf(target, taken.index)
	return err
}
