package machine

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"runtime/debug"
	"time"

	"synod.dev/sdk/go/synodpb"
)

// failureReportTimeout bounds the delay by which the report of a failure holds up the stop.
const failureReportTimeout = 2 * time.Second

// method is a method of the application, and how the member learns of its failure.
type method struct {
	name    string
	failure synodpb.ReplicaFailure
}

var (
	applyMethod    = method{"Apply", synodpb.ReplicaFailure_REPLICA_FAILURE_APPLY}
	snapshotMethod = method{"Snapshot", synodpb.ReplicaFailure_REPLICA_FAILURE_SNAPSHOT}
	writeToMethod  = method{"WriteTo", synodpb.ReplicaFailure_REPLICA_FAILURE_SNAPSHOT}
	restoreMethod  = method{"Restore", synodpb.ReplicaFailure_REPLICA_FAILURE_RESTORE}
	scratchMethod  = method{"Scratch", synodpb.ReplicaFailure_REPLICA_FAILURE_RESTORE}
	digestMethod   = method{"Digest", synodpb.ReplicaFailure_REPLICA_FAILURE_DIGEST}
)

// fault is a failure of the machine that has not stopped the replica yet.
type fault struct {
	*EntryError
	failure synodpb.ReplicaFailure
}

// call runs a method of the application. It returns a [*fault] for an error or a panic.
func (m method) call(index uint64, run func() error) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("panic: %v\n%s", cause, debug.Stack())
		}
		if err != nil {
			err = &fault{&EntryError{Index: index, Err: fmt.Errorf("%w in %s: %w", ErrMachineFailed, m.name, err)}, m.failure}
		}
	}()
	return run()
}

// stopIfFault stops the replica if err is a failure of the machine in the instruction with this id, and returns the error to
// pass on. The report comes first, because an application that sees the stop exits, and the member would never learn why.
func (r *Replica[R]) stopIfFault(id uint64, err error) error {
	failed, isFault := err.(*fault)
	if !isFault {
		return err
	}
	ctx, cancel := context.WithTimeout(r.ctx, failureReportTimeout)
	defer cancel()
	// The replica stops whether or not the member gets the report.
	_, _ = r.link.Report(ctx, &synodpb.ReportReplicaRequest{Id: id, Failure: failed.failure, FailedAt: failed.Index})
	r.stop(failed.EntryError)
	return r.stopped()
}

// hold gives use the machine to itself. A failure of the machine stops the replica before a query can see the state.
func (r *Replica[R]) hold(ctx context.Context, id uint64, use func() error) error {
	return r.locked(ctx, exclusive, func() error { return r.stopIfFault(id, use()) })
}

// digestOf returns the fingerprint of a machine's digest; nil if the machine has none.
func digestOf(machine any, index uint64) (fingerprint []byte, err error) {
	digester, ok := machine.(Digester)
	if !ok {
		return nil, nil
	}
	err = digestMethod.call(index, func() error {
		digest, err := digester.Digest()
		sum := sha256.Sum256(digest)
		fingerprint = sum[:]
		return err
	})
	return fingerprint, err
}

// dispose closes a snapshot or a scratch instance, if it can be closed. The replica's state does not depend on that.
func dispose(what string, value any) {
	closer, ok := value.(io.Closer)
	if !ok {
		return
	}
	if err := (method{name: "Close"}).call(0, closer.Close); err != nil {
		slog.Warn("synod: cannot close "+what, "error", errors.Unwrap(err))
	}
}

// snapshot is a consistent copy of the state. It can be written once, and must be closed.
type snapshot struct {
	index   uint64
	content io.WriterTo
	// fingerprint is that of the machine's digest at the index, if that was asked for and the machine has one.
	fingerprint []byte
}

// takeSnapshot captures the state. The caller holds the machine.
func (r *Replica[R]) takeSnapshot() (*snapshot, error) {
	taken := &snapshot{index: r.Applied()}
	return taken, snapshotMethod.call(taken.index, func() (err error) {
		if taken.content, err = r.machine.Snapshot(); err == nil && taken.content == nil {
			return errors.New("it returned nil")
		}
		return err
	})
}

// takeSnapshotWithDigest captures the state and its fingerprint. The caller holds the machine.
func (r *Replica[R]) takeSnapshotWithDigest() (*snapshot, error) {
	fingerprint, err := digestOf(r.machine, r.Applied())
	if err != nil {
		return nil, err
	}
	taken, err := r.takeSnapshot()
	taken.fingerprint = fingerprint
	return taken, err
}

// writeTo writes the state until the context ends. If the target fails, the machine is not blamed for the error that follows.
func (s *snapshot) writeTo(ctx context.Context, target io.Writer) error {
	watched := &watchedWriter{ctx: ctx, target: target}
	err := writeToMethod.call(s.index, func() error {
		_, err := s.content.WriteTo(watched)
		return err
	})
	if watched.err != nil {
		return watched.err
	}
	return err
}

func (s *snapshot) close() { dispose("a snapshot", s.content) }

// watchedWriter remembers the first error of its target, and fails when its context has ended.
type watchedWriter struct {
	ctx    context.Context
	target io.Writer
	err    error
}

func (w *watchedWriter) Write(part []byte) (written int, err error) {
	if w.err == nil {
		w.err = w.ctx.Err()
	}
	if w.err == nil {
		written, w.err = w.target.Write(part)
	}
	return written, w.err
}

// restoreFrom restores a machine from a source whose errors are permanent. An error of the source takes precedence over the
// machine's, which cannot be expected to read a state that is damaged or cut short.
func restoreFrom[R any](machine Machine[R], index uint64, source io.Reader) error {
	// The wrapper hides the source's other methods, so that the machine cannot close it.
	failure := restoreMethod.call(index, func() error { return machine.Restore(struct{ io.Reader }{source}) })
	// A decoder may stop before the end, but only the end shows whether the state was intact.
	if _, err := io.Copy(io.Discard, source); err != nil {
		return err
	}
	return failure
}
