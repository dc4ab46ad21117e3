package machine

import (
	"context"
	"fmt"
	"sync"
	"time"

	"synod.dev/sdk/go/synod"
)

// startup lets Start wait for the member's first status. A restore may take any time, so the client's timeout does not bound
// the whole start, but only the time in which nothing arrives and nothing is executing.
type startup struct {
	// finished is closed at the first status.
	finished chan struct{}

	mu sync.Mutex
	// idleSince is when the last instruction ended; zero while one is executing.
	idleSince time.Time
	// failure is why the last stream failed; nil if an instruction has arrived since.
	failure error
}

func newStartup() *startup { return &startup{finished: make(chan struct{}), idleSince: time.Now()} }

func (s *startup) beginInstruction() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.idleSince, s.failure = time.Time{}, nil
}

func (s *startup) endInstruction() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.idleSince = time.Now()
}

func (s *startup) noteFailure(cause error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failure = cause
}

func (s *startup) idleTime() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.idleSince.IsZero() {
		return 0
	}
	return time.Since(s.idleSince)
}

// wait returns nil when the replica has started. The timeout applies only if the caller's context has no deadline.
func (s *startup) wait(caller, replica context.Context, timeout time.Duration) error {
	_, hasDeadline := caller.Deadline()
	for {
		var expiry <-chan time.Time
		if !hasDeadline {
			left := timeout - s.idleTime()
			if left <= 0 {
				return s.interrupted(context.DeadlineExceeded)
			}
			expiry = time.After(left)
		}
		select {
		case <-expiry:
		case <-s.finished:
			return nil
		case <-caller.Done():
			return s.interrupted(caller.Err())
		case <-replica.Done():
			return s.errorUnlessFinished(context.Cause(replica))
		}
	}
}

// errorUnlessFinished leaves a failure that follows the first status to the replica, however soon it comes.
func (s *startup) errorUnlessFinished(err error) error {
	select {
	case <-s.finished:
		return nil
	default:
		return err
	}
}

// interrupted returns the error of a start that was cancelled or has run out of time.
func (s *startup) interrupted(cause error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case cause != context.DeadlineExceeded:
		return fmt.Errorf("machine: the replica has not started: %w", cause)
	case s.failure != nil:
		return fmt.Errorf("machine: the replica has not started: %w: %w", cause, s.failure)
	}
	return &synod.Error{Reason: synod.ErrDeadline, Message: "the replica has not started before the deadline"}
}
