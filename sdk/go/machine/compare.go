package machine

import (
	"context"
	"crypto/sha256"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"synod.dev/sdk/go/synodpb"
)

// compare reports a fingerprint of the state. The member limits how often it asks by the time that this takes.
func (f *follower[R]) compare(stream context.Context, id uint64, kind synodpb.Fingerprint) error {
	began := time.Now()
	fingerprint, err := f.fingerprint(id, kind)
	if err != nil || id == 0 {
		return err
	}
	return f.report(stream, &synodpb.ReportReplicaRequest{Id: id, Fingerprint: fingerprint, Took: durationpb.New(time.Since(began))})
}

func (f *follower[R]) fingerprint(id uint64, kind synodpb.Fingerprint) (fingerprint []byte, err error) {
	switch kind {
	case synodpb.Fingerprint_FINGERPRINT_DIGEST:
		err = f.hold(f.ctx, id, func() (err error) {
			fingerprint, err = digestOf(f.machine, f.Applied())
			return err
		})
	case synodpb.Fingerprint_FINGERPRINT_SNAPSHOT:
		return f.hashSnapshot(id)
	}
	return fingerprint, err
}

func (f *follower[R]) hashSnapshot(id uint64) ([]byte, error) {
	taken, err := f.capture(f.ctx, id, f.takeSnapshot)
	if err != nil {
		return nil, err
	}
	defer taken.close()
	hash := sha256.New()
	if err := taken.writeTo(f.ctx, hash); err != nil {
		return nil, f.stopIfFault(id, err)
	}
	return hash.Sum(nil), nil
}
