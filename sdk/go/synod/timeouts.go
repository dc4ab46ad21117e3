package synod

import (
	"container/list"
	"time"
)

// timeouts lets appends share one timer. All have the client's timeout, so they expire in the order in which they were added.
// The appender's lock guards it.
type timeouts struct {
	// onExpiry runs on a goroutine of its own when an append may have expired. It must call takeExpired.
	onExpiry func()
	// callers has a *Pending for each append that has not ended, the oldest first.
	callers list.List
	// timer is nil unless onExpiry is going to run. It is not moved when an append ends, so it usually fires early, about once
	// for each timeout, and is then set for the oldest append that is left.
	timer *time.Timer
}

// add starts the timeout of an append, and returns the argument for remove.
func (t *timeouts) add(caller *Pending) *list.Element {
	if t.timer == nil {
		t.timer = time.AfterFunc(caller.client.timeout, t.onExpiry)
	}
	return t.callers.PushBack(caller)
}

// remove forgets an append, unless takeExpired has already done so.
func (t *timeouts) remove(element *list.Element) { t.callers.Remove(element) }

// takeExpired removes and returns the appends that have expired, and sets the timer for the next one.
func (t *timeouts) takeExpired() (expired []*Pending) {
	t.stop()
	now := time.Now()
	for t.callers.Len() > 0 {
		oldest := t.callers.Front()
		caller := oldest.Value.(*Pending)
		if caller.expiry.After(now) {
			t.timer = time.AfterFunc(caller.expiry.Sub(now), t.onExpiry)
			break
		}
		t.callers.Remove(oldest)
		expired = append(expired, caller)
	}
	return expired
}

func (t *timeouts) stop() {
	if t.timer != nil {
		t.timer.Stop()
		t.timer = nil
	}
}
