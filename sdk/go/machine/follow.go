package machine

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"synod.dev/sdk/go/synod"
	"synod.dev/sdk/go/synodpb"
)

// follower executes the member's instructions, in their order and on one goroutine. The member decides what is restored,
// applied, compared and saved. The follower only calls the machine and reports the outcome, so all that a new stream needs to
// know is where the state is.
type follower[R any] struct {
	*Replica[R]
	release string
	startup *startup

	isStarted, isDisconnected bool
	// isStored is true while the state is the one that an earlier process has left at the position.
	isStored bool
	// isUndefined is true from the moment at which a restore or a test begins to overwrite the state until a restore succeeds.
	// The follower holds the machine all that time, so queries wait.
	isUndefined bool

	// unreported lists the skipped entries of the last batch whose report has not succeeded. A new stream tells the member of them.
	unreported []uint64
	// skipThrough is the index up to which the entries of this batch may be skipped before they are reported.
	skipThrough uint64

	// isBusy is true while a save or a test runs in the background.
	isBusy     atomic.Bool
	background sync.WaitGroup
}

func newFollower[R any](r *Replica[R]) *follower[R] {
	f := &follower[R]{Replica: r, isStored: r.set.position.Index > 0}
	if r.set.release != nil {
		f.release = *r.set.release
	} else {
		f.release = defaultRelease(r.machine)
	}
	f.startup = newStartup()
	return f
}

// run follows the member until the replica stops.
func (f *follower[R]) run() {
	f.stop(f.link.Follow(f.ctx, f.set.query, f))
	f.status.close()
	f.background.Wait()
	close(f.done)
}

// Describe tells a new stream where the state is.
func (f *follower[R]) Describe() *synodpb.FollowMachineRequest {
	// The host name only helps administrators to recognize a remote replica.
	host, _ := os.Hostname()
	request := &synodpb.FollowMachineRequest{
		Release: f.release, Host: strings.ToValidUTF8(host, "?"), Tombstones: f.set.tombstones, Started: f.isStarted,
		CheckpointEvery: f.set.entries, CheckpointInterval: durationpb.New(f.set.interval), Skipped: f.unreported,
	}
	_, request.HasDigest = f.machine.(Digester)
	_, request.HasScratch = f.machine.(Scratcher[R])
	if !f.isUndefined {
		request.Applied = new(f.Applied())
	}
	if f.isStored && f.Applied() == f.set.position.Index {
		request.Stored = &synodpb.StoredPosition{LogId: f.set.position.LogID}
		if !f.set.positionTime.IsZero() {
			request.Stored.Time = timestamppb.New(f.set.positionTime)
		}
	}
	return request
}

// Disconnected notes a failure of the stream.
func (f *follower[R]) Disconnected(cause error) {
	if !f.isStarted {
		f.startup.noteFailure(cause)
		return
	}
	f.isDisconnected = true
	f.status.disconnected()
}

// Execute carries out one instruction, and answers it if it has an id.
func (f *follower[R]) Execute(stream context.Context, message *synodpb.FollowMachineResponse, entries []synod.Entry) error {
	if !f.isStarted {
		f.startup.beginInstruction()
		defer f.startup.endInstruction()
	}
	// A status ends the outage itself, so that a member without a leader does not look current for a moment.
	if f.isDisconnected && message.GetStatus() == nil {
		f.status.reconnected()
	}
	f.isDisconnected = false
	if f.isUndefined && usesState(message) {
		return &synod.Error{Reason: synod.ErrInternal, Message: "the member sent an instruction for a state that it has not restored"}
	}
	id := message.GetId()
	switch instruction := message.GetInstruction().(type) {
	case *synodpb.FollowMachineResponse_Restore:
		return f.restore(stream, id, instruction.Restore)
	case *synodpb.FollowMachineResponse_Compare:
		return f.compare(stream, id, instruction.Compare.GetFingerprint())
	case *synodpb.FollowMachineResponse_Save:
		return f.save(stream, id, instruction.Save.GetTicket())
	case *synodpb.FollowMachineResponse_Test:
		return f.test(stream, id, instruction.Test.GetCheckpoint())
	case *synodpb.FollowMachineResponse_Status:
		f.takeStatus(instruction.Status)
	case *synodpb.FollowMachineResponse_Entries:
		if err := f.applyAll(stream, entries, instruction.Entries); err != nil {
			return err
		}
	}
	if id == 0 {
		return nil
	}
	return f.report(stream, &synodpb.ReportReplicaRequest{Id: id})
}

func usesState(message *synodpb.FollowMachineResponse) bool {
	return message.GetEntries() != nil || message.GetCompare() != nil || message.GetSave() != nil || message.GetTest() != nil
}

func (f *follower[R]) report(stream context.Context, report *synodpb.ReportReplicaRequest) error {
	_, err := f.link.Report(stream, report)
	return err
}

func (f *follower[R]) takeStatus(status *synodpb.ReplicaStatus) {
	f.status.received(status)
	if !f.isStarted {
		f.isStarted, f.isStored = true, false
		close(f.startup.finished)
	}
}

func (f *follower[R]) applyAll(stream context.Context, entries []synod.Entry, input *synodpb.ApplyEntries) error {
	f.unreported, f.skipThrough = nil, 0
	for at := range entries {
		entry := &entries[at]
		if slices.Contains(input.GetInvalid(), entry.Index) {
			f.record(skipped[R](entry.Index, fmt.Errorf("%w: the other replicas have skipped it", ErrInvalidEntry)))
		} else if err := f.hold(f.ctx, 0, func() error { return f.apply(stream, entry) }); err != nil {
			return err
		}
	}
	if len(f.unreported) > 0 {
		if err := f.reportSkips(stream); err != nil {
			return err
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.applied = max(f.applied, input.GetThrough())
	f.waiters.reach(f.applied)
	return nil
}

// apply passes an entry to the machine, which the caller holds.
func (f *follower[R]) apply(stream context.Context, entry *synod.Entry) error {
	out := outcome[R]{index: entry.Index}
	var rejection error
	err := applyMethod.call(entry.Index, func() (err error) {
		if out.result, err = f.machine.Apply(*entry); errors.Is(err, ErrInvalidEntry) {
			rejection, err = err, nil
		}
		return err
	})
	if err != nil {
		return err
	}
	if rejection != nil {
		f.unreported = append(f.unreported, entry.Index)
		// Another replica may have applied the entry, so nobody may see the state after it until the member has agreed.
		if entry.Index > f.skipThrough {
			if err := f.reportSkips(stream); err != nil {
				return err
			}
		}
		out = skipped[R](entry.Index, rejection)
	}
	f.record(out)
	return nil
}

func (f *follower[R]) reportSkips(stream context.Context) error {
	response, err := f.link.Report(stream, &synodpb.ReportReplicaRequest{Skipped: f.unreported})
	if err != nil {
		return f.stopIfDiverged(err)
	}
	f.unreported, f.skipThrough = nil, response.GetSkipThrough()
	return nil
}

// stopIfDiverged stops the replica at once if the member has said so, before the machine is released to a waiting query.
func (f *follower[R]) stopIfDiverged(err error) error {
	if errors.Is(err, synod.ErrDiverged) {
		f.stop(err)
	}
	return err
}

// skipped logs an invalid entry, and returns what its proposer gets.
func skipped[R any](index uint64, cause error) outcome[R] {
	slog.Warn("synod: skipping an invalid entry", "index", index, "error", cause)
	return outcome[R]{index: index, err: &EntryError{Index: index, Err: cause}}
}

// record counts an entry as applied, and retains its outcome for the proposer.
func (f *follower[R]) record(out outcome[R]) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.applied = out.index
	f.proposals.results = append(f.proposals.results, out)
	f.proposals.trim()
	f.waiters.reach(out.index)
}

// inBackground runs a save or a test while the next instructions continue. The caller has checked that none is running.
func (f *follower[R]) inBackground(stream context.Context, id uint64, task func(*synodpb.ReportReplicaRequest) error) {
	f.isBusy.Store(true)
	f.background.Go(func() {
		report := &synodpb.ReportReplicaRequest{Id: id}
		err := task(report)
		// The member may answer the report with the next task at once.
		f.isBusy.Store(false)
		if f.stopIfFault(id, err) == nil {
			// The id means nothing to a later stream, and the member asks again if it needs to.
			_ = f.report(stream, report)
		}
	})
}

// decline answers a save or a test that arrives while another is running. The member decides when to try again.
func (f *follower[R]) decline(stream context.Context, id uint64) error {
	return f.report(stream, &synodpb.ReportReplicaRequest{Id: id, Failure: synodpb.ReplicaFailure_REPLICA_FAILURE_TRANSFER})
}
