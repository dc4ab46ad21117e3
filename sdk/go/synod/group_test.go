package synod

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"synod.dev/sdk/go/synodpb"
)

func connectedAppender() *appender {
	appender := newAppender(nil)
	appender.stream = &grpc.GenericClientStream[synodpb.AppendStreamRequest, synodpb.AppendStreamResponse]{}
	appender.ordered.opened(1)
	return appender
}

func (a *appender) queue(count, size int, timeout time.Duration) {
	for range count {
		caller := &Pending{client: &Client{}, done: make(chan struct{}), cancel: func() {}, deadline: time.Now().Add(timeout)}
		a.ordered.waiting = append(a.ordered.waiting, job{caller: caller, request: &encodedAppend{size: size}})
	}
}

// expectGroups checks the lengths of the groups that are sent now, where 0 is a single append.
func (a *appender) expectGroups(t *testing.T, want ...int) {
	t.Helper()
	var got []int
	requests, _, _ := a.advance()
	for _, request := range requests {
		got = append(got, len(request.appends))
	}
	if !slices.Equal(got, want) {
		t.Fatalf("groups of %v, want %v", got, want)
	}
}

func TestAppendsThatWaitShareAMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		appender := connectedAppender()
		appender.enqueue(&encodedAppend{size: 1}, time.Now().Add(time.Minute))
		appender.queue(groupAppends+2, 1, time.Minute)
		appender.queue(3, groupBytes/2, time.Second)
		appender.expectGroups(t, groupAppends, 3, 2, 1)
		// Groups without a response hold later appends back, but only briefly.
		appender.queue(2, 1, time.Minute)
		appender.expectGroups(t)
		time.Sleep(linger)
		appender.expectGroups(t, 2)
	})
}
