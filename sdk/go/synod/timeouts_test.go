package synod

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// blockedStream never has room for a message, as when a member hangs and flow control stops the sender.
type blockedStream struct {
	appendStream
	ctx context.Context
}

func (s blockedStream) SendMsg(any) error {
	<-s.ctx.Done()
	return s.ctx.Err()
}

// The clock of this test is simulated.
func TestEachAppendHasItsOwnTimeoutWhileTheSenderIsBlocked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		appender := connectedAppender()
		appender.stream = blockedStream{ctx: appender.ctx}
		defer appender.stop()
		client := &Client{timeout: 10 * time.Second, appender: appender}
		submit := func(ctx context.Context) *Pending {
			defer time.Sleep(time.Second)
			return client.Submit(ctx, []NewEntry{{}})
		}
		start := time.Now()
		expect := func(pending *Pending, second time.Duration, outcome Outcome, cause error) {
			t.Helper()
			_, err := pending.Wait()
			if at := time.Since(start); at != second*time.Second || !errors.Is(err, outcome) || !errors.Is(err, cause) {
				t.Errorf("an append ended at %v with %v, want %d s", at, err, second)
			}
		}
		cancellable, cancel := context.WithCancel(t.Context())
		longer, cancelLonger := context.WithTimeout(t.Context(), time.Minute)
		defer cancelLonger()
		sent, cancelled, withDeadline, waiting := submit(t.Context()), submit(cancellable), submit(longer), submit(context.Background())
		cancel()
		expect(cancelled, 4, ErrNotAppended, context.Canceled)
		appender.mu.Lock()
		if count := appender.timeouts.callers.Len(); count != 2 {
			t.Errorf("%d appends have a timeout, want 2", count)
		}
		appender.mu.Unlock()
		expect(sent, 10, ErrOutcomeUnknown, context.DeadlineExceeded)
		// The timer is set for the next append that is left, and again after there was none.
		expect(waiting, 13, ErrNotAppended, context.DeadlineExceeded)
		expect(submit(t.Context()), 23, ErrNotAppended, context.DeadlineExceeded)
		expect(withDeadline, 60, ErrNotAppended, context.DeadlineExceeded)

		// The timer fires early if the append for which it was set has ended.
		cancellable, cancel = context.WithCancel(t.Context())
		submit(cancellable)
		cancel()
		expect(submit(t.Context()), 71, ErrNotAppended, context.DeadlineExceeded)
	})
}
