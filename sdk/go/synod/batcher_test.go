package synod

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"synod.dev/sdk/go/synodpb"
)

// batchingMember never responds for the stream "first", and responds to other batches when it is told to.
type batchingMember struct {
	grpc.ClientConnInterface
	responses chan pageBatch
}

func pageWith(tag, payload string) *page {
	return &page{synodpb.ReadResponse{Next: 2, LastIndex: 1}, []Entry{{Index: 1, Tags: []string{tag}, Payload: []byte(payload)}}}
}

func (m batchingMember) Invoke(ctx context.Context, _ string, request, response any, _ ...grpc.CallOption) error {
	if batch, ok := response.(*pageBatch); ok {
		if request.(*synodpb.ReadBatchRequest).Reads[0].GetStream() == "first" {
			m.responses = nil
		}
		select {
		case *batch = <-m.responses:
		case <-ctx.Done():
		}
	} else if streamOf(request.(*synodpb.ReadRequest)) == "first" {
		<-ctx.Done()
	} else {
		alone := response.(*page)
		alone.Next, alone.LastIndex, alone.entries = 2, 1, pageWith("", "alone").entries
	}
	return ctx.Err()
}

func TestLoadsShareTheNextBatchAndWhatItDoesNotServeIsReadAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		member := batchingMember{responses: make(chan pageBatch)}
		client := &Client{timeout: time.Minute, requests: member}
		client.batcher.client = client
		client.ctx, client.cancel = context.WithCancelCause(t.Context())
		load := func(tag string) chan string {
			result := make(chan string, 1)
			go func() {
				defer close(result)
				if entries, _, err := client.Stream(tag).Load(t.Context()); err == nil {
					result <- entries[0].Text()
				} else if errors.Is(err, ErrClosed) {
					result <- "closed"
				}
			}()
			synctest.Wait()
			return result
		}
		first := load("first")
		for range batchesInFlight - 1 {
			load("first")
		}
		sent, late, unserved := load("a"), load("a"), load("b")
		member.responses <- pageBatch{pageWith("a", "batch 1")}
		member.responses <- pageBatch{pageWith("a", "batch 2"), {}}
		got := []string{<-sent, <-late, <-unserved}
		// Its first batch times out, and it joins another.
		slow := load("slow")
		time.Sleep(attemptTimeout + time.Second)
		if len(slow) > 0 {
			t.Errorf("the load of a slow batch was read %s", <-slow)
		}
		waiting := load("d")
		client.cancel(abort{closed()})
		got = append(got, <-waiting, <-first)
		if want := []string{"batch 1", "batch 2", "alone", "closed", "closed"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
