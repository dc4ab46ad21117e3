package synod

import (
	"testing"
	"time"
)

func TestShortLastAttemptDoesNotHideTheCause(t *testing.T) {
	refused, late := local(ErrTransport, "connection refused"), local(ErrDeadline, "no response")
	for _, c := range []struct {
		previous, last *Error
		timeout        time.Duration
		want           *Error
	}{
		{refused, late, time.Millisecond, refused},
		{refused, late, attemptTimeout, late},
		{nil, late, time.Millisecond, late},
		{late, refused, time.Millisecond, refused},
	} {
		if got := c.last.afterAttempt(c.previous, c.timeout); got != c.want {
			t.Errorf("%v after %v, with %v left: got %v", c.last, c.previous, c.timeout, got)
		}
	}
}

func TestConnectionErrorHasOnlyItsCause(t *testing.T) {
	client, err := NewClient(WithSocket("/nowhere"), WithTimeout(500*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if _, err = client.Tail(t.Context(), Linearizable); failed(err).Message != "dial unix /nowhere: connect: no such file or directory" {
		t.Error(err)
	}
}

func TestTimeoutGrowsOnlyWhenTimeRanOut(t *testing.T) {
	for reason, want := range map[Reason]time.Duration{
		ErrDeadline: 2 * attemptTimeout, ErrUndecided: 2 * attemptTimeout, ErrNoLeader: attemptTimeout,
	} {
		if got := nextTimeout(attemptTimeout, &Error{Reason: reason}); got != want {
			t.Errorf("after %v: %v, want %v", reason, got, want)
		}
	}
	if got := nextTimeout(maxAttemptTimeout, &Error{Reason: ErrDeadline}); got != maxAttemptTimeout {
		t.Errorf("%v exceeds the maximum", got)
	}
}
