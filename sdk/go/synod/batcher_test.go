package synod

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"synod.dev/sdk/go/synodpb"
)

// batchingMember responds to a batch when it is told to, and to Read at once.
type batchingMember struct {
	client   *Client
	streams  []context.Context
	requests []*synodpb.ReadStreamRequest
	// A nil response ends the stream.
	responses chan *synodpb.ReadStreamResponse
}

type batchingStream struct {
	grpc.ClientStream
	ctx    context.Context
	member *batchingMember
}

func (m *batchingMember) Invoke(ctx context.Context, _ string, _, response any, _ ...grpc.CallOption) error {
	alone := response.(*page)
	alone.Next, alone.LastIndex, alone.entries = 2, 1, []Entry{{Index: 1, Payload: []byte("alone")}}
	return ctx.Err()
}

func (m *batchingMember) NewStream(ctx context.Context, _ *grpc.StreamDesc, _ string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	m.streams = append(m.streams, ctx)
	return batchingStream{ctx: ctx, member: m}, ctx.Err()
}

func (s batchingStream) SendMsg(request any) error {
	s.member.requests = append(s.member.requests, request.(*synodpb.ReadStreamRequest))
	return nil
}

func (s batchingStream) RecvMsg(into any) error {
	select {
	case response := <-s.member.responses:
		if response == nil {
			return io.EOF
		}
		wire, _ := proto.Marshal(response)
		return into.(*pageBatch).decode(wire)
	case <-s.ctx.Done():
		return s.ctx.Err()
	}
}

func withBatchingMember(t *testing.T, test func(*testing.T, *batchingMember)) {
	synctest.Test(t, func(t *testing.T) {
		member := &batchingMember{responses: make(chan *synodpb.ReadStreamResponse)}
		client := &Client{timeout: time.Minute, requests: member}
		member.client, client.batcher = client, newBatcher(client, Linearizable)
		client.ctx, client.cancel = context.WithCancelCause(t.Context())
		test(t, member)
	})
}

// load starts a load, whose result is the text of its entry.
func (m *batchingMember) load(ctx context.Context, tag string) chan string {
	result := make(chan string, 1)
	go func() {
		defer close(result)
		if entries, _, err := m.client.Stream(tag).Load(ctx); err == nil {
			result <- entries[0].Text()
		} else if errors.Is(err, ErrClosed) {
			result <- "closed"
		}
	}()
	synctest.Wait()
	return result
}

// respond answers the latest batch. An empty text leaves its load out.
func (m *batchingMember) respond(texts ...string) {
	response := &synodpb.ReadStreamResponse{RequestId: m.requests[len(m.requests)-1].RequestId}
	for _, text := range texts {
		page := &synodpb.ReadResponse{More: true}
		if text != "" {
			page = &synodpb.ReadResponse{Next: 2, LastIndex: 1, Entries: []*synodpb.Entry{{Index: 1, Payload: []byte(text)}}}
		}
		response.Pages = append(response.Pages, page)
	}
	m.responses <- response
	synctest.Wait()
}

func expectLoad(t *testing.T, result chan string, want string) {
	t.Helper()
	if got := <-result; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestLoadsShareTheNextBatchAndWhatItDoesNotServeIsReadAlone(t *testing.T) {
	withBatchingMember(t, func(t *testing.T, member *batchingMember) {
		var slow chan string
		for range batchesInFlight - 1 {
			slow = member.load(t.Context(), "slow")
		}
		sent, late, unserved := member.load(t.Context(), "a"), member.load(t.Context(), "a"), member.load(t.Context(), "b")
		member.respond("batch 1")
		member.respond("batch 2", "")
		expectLoad(t, sent, "batch 1")
		expectLoad(t, late, "batch 2")
		expectLoad(t, unserved, "alone")
		time.Sleep(attemptTimeout + time.Second)
		if len(slow) > 0 {
			t.Errorf("the load of a slow batch was read %s", <-slow)
		}
		member.load(t.Context(), "slow")
		waiting := member.load(t.Context(), "d")
		member.client.cancel(abort{closed()})
		expectLoad(t, waiting, "closed")
		expectLoad(t, slow, "closed")
	})
}

func TestALoadJoinsAnotherBatchAfterATransientFailure(t *testing.T) {
	withBatchingMember(t, func(t *testing.T, member *batchingMember) {
		result := member.load(t.Context(), "a")
		late := &synodpb.Failure{Code: uint32(codes.DeadlineExceeded), Reason: synodpb.Reason_REASON_DEADLINE}
		for _, response := range []*synodpb.ReadStreamResponse{{RequestId: 1, Failure: late}, nil} {
			member.responses <- response
			time.Sleep(maxDelay / 2)
			synctest.Wait()
		}
		member.respond("third")
		expectLoad(t, result, "third")
		if first, second := member.requests[0].TimeoutMs, member.requests[1].TimeoutMs; second != 2*first || len(member.streams) != 2 {
			t.Errorf("timeouts of %d and %d ms, and %d streams", first, second, len(member.streams))
		}
	})
}

func TestAnIdleReadStreamIsClosed(t *testing.T) {
	withBatchingMember(t, func(t *testing.T, member *batchingMember) {
		for stream := range 2 {
			for range 2 {
				result := member.load(t.Context(), "a")
				member.respond("batched")
				expectLoad(t, result, "batched")
			}
			time.Sleep(3 * idleInterval)
			synctest.Wait()
			if len(member.streams) != stream+1 || member.streams[stream].Err() == nil {
				t.Fatalf("stream %d of %d is open", stream, len(member.streams))
			}
		}
	})
}

func TestALoadWithHeadersHasItsOwnRequest(t *testing.T) {
	withBatchingMember(t, func(t *testing.T, member *batchingMember) {
		expectLoad(t, member.load(metadata.AppendToOutgoingContext(t.Context(), "traceparent", "x"), "a"), "alone")
	})
}
