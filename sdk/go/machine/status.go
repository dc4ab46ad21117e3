package machine

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"synod.dev/sdk/go/synodpb"
)

// Status says whether a replica's state is up to date.
type Status string

const (
	// CatchingUp: the replica is still applying the entries from before its start. It never returns to this status.
	CatchingUp Status = "catching_up"
	// Current: the replica has caught up, and gets new commands as they are appended.
	Current Status = "current"
	// CutOff: the replica may be missing commands, because it has lost its member, or the member has lost the leader.
	CutOff Status = "cut_off"
)

// cutOffDelay is how long the stream may be down before the status changes, so that a quick reconnect goes unnoticed.
const cutOffDelay = 2 * time.Second

// Status returns whether the state is up to date. It sends no request. A replica that has stopped is [CutOff].
func (r *Replica[R]) Status() Status {
	if r.stopped() != nil {
		return CutOff
	}
	status, _ := r.status.watch()
	return status
}

// WaitUntilCurrent returns when the status is [Current], for example before the program reports that it is ready. It waits
// until the context ends or the replica stops; the client's timeout does not apply.
func (r *Replica[R]) WaitUntilCurrent(ctx context.Context) error {
	if ctx == nil {
		return invalid("ctx is nil")
	}
	for {
		status, changed := r.status.watch()
		if err := r.stopped(); err != nil || status == Current {
			return err
		}
		select {
		case <-changed:
		case <-r.ctx.Done():
		case <-ctx.Done():
			return r.interrupted(ctx.Err(), fmt.Sprintf("the replica is not current, but %s", status))
		}
	}
}

// CheckpointIndex returns the index of the machine's newest checkpoint, as the member has last reported it.
func (r *Replica[R]) CheckpointIndex() uint64 { return r.status.checkpoint.Load() }

// statusTracker derives the status from the member's messages and the state of the stream, and tells the listener of changes.
type statusTracker struct {
	listener       func(Status)
	needsAdmission atomic.Bool
	checkpoint     atomic.Uint64
	// ticket permits a save that the application asks for. It is set before the start returns.
	ticket atomic.Pointer[[]byte]

	mu     sync.Mutex
	status Status
	// changed is closed and replaced at each change of the status.
	changed                                   chan struct{}
	hasCaughtUp, isMemberCutOff, isStreamDown bool
	// outage runs from a failure of the stream to the next message; nil while the stream is up.
	outage *time.Timer
	// undelivered has the changes that the listener has yet to return from. The first is being delivered.
	undelivered []Status
}

func newStatusTracker(listener func(Status)) *statusTracker {
	return &statusTracker{listener: listener, status: CatchingUp, changed: make(chan struct{})}
}

// watch returns the status, and a channel that is closed at its next change.
func (s *statusTracker) watch() (Status, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.status, s.changed
}

// received takes a status from the member, which also ends an outage.
func (s *statusTracker) received(status *synodpb.ReplicaStatus) {
	if warning := status.GetWarning(); warning != "" {
		slog.Warn("synod: " + warning)
	}
	s.needsAdmission.Store(status.GetNeedsAdmission())
	s.checkpoint.Store(status.GetCheckpoint())
	s.ticket.Store(&status.Ticket)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopOutageTimer()
	s.hasCaughtUp = s.hasCaughtUp || status.GetCaughtUp()
	s.isMemberCutOff, s.isStreamDown = status.GetCutOff(), false
	s.publish()
}

// disconnected begins an outage, unless one has begun already.
func (s *statusTracker) disconnected() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.outage != nil {
		return
	}
	var outage *time.Timer
	outage = time.AfterFunc(cutOffDelay, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		// The outage may have ended while this waited for the lock.
		if s.outage == outage {
			s.isStreamDown = true
			s.publish()
		}
	})
	s.outage = outage
}

// reconnected ends an outage.
func (s *statusTracker) reconnected() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopOutageTimer()
	s.isStreamDown = false
	s.publish()
}

// close prevents further changes.
func (s *statusTracker) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopOutageTimer()
}

func (s *statusTracker) stopOutageTimer() {
	if s.outage != nil {
		s.outage.Stop()
		s.outage = nil
	}
}

// publish announces the status if it has changed. The caller holds s.mu.
func (s *statusTracker) publish() {
	status := CatchingUp
	if s.isMemberCutOff || s.isStreamDown {
		status = CutOff
	} else if s.hasCaughtUp {
		status = Current
	}
	if status == s.status {
		return
	}
	s.status = status
	close(s.changed)
	s.changed = make(chan struct{})
	if s.listener == nil {
		return
	}
	if s.undelivered = append(s.undelivered, status); len(s.undelivered) == 1 {
		go s.deliver(status)
	}
}

// deliver calls the listener, and then starts the delivery of the next change.
func (s *statusTracker) deliver(status Status) {
	defer func() {
		if cause := recover(); cause != nil {
			slog.Error("synod: a status listener panicked", "panic", cause)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.undelivered = s.undelivered[1:]; len(s.undelivered) > 0 {
			go s.deliver(s.undelivered[0])
		}
	}()
	s.listener(status)
}
