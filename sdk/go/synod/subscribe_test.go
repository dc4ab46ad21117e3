package synod_test

import (
	"context"
	"errors"
	"io"
	"net"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"synod.dev/sdk/go/synod"
	"synod.dev/sdk/go/synodpb"
)

// slowLog has 4 entries, which it sends in two messages. It then takes a while to report that it has caught up.
type slowLog struct{ synodpb.UnimplementedLogServer }

func (slowLog) Tail(context.Context, *synodpb.TailRequest) (*synodpb.TailResponse, error) {
	return &synodpb.TailResponse{LastIndex: 4}, nil
}

func (slowLog) Subscribe(_ *synodpb.SubscribeRequest, stream grpc.ServerStreamingServer[synodpb.SubscribeResponse]) error {
	for _, index := range []uint64{1, 3} {
		_ = stream.Send(&synodpb.SubscribeResponse{Entries: []*synodpb.Entry{{Index: index}, {Index: index + 1}}})
	}
	time.Sleep(100 * time.Millisecond)
	_ = stream.Send(caughtUpAt(4))
	<-stream.Context().Done()
	return nil
}

func caughtUpAt(index uint64) *synodpb.SubscribeResponse {
	return &synodpb.SubscribeResponse{Event: &synodpb.SubscribeResponse_CaughtUp{CaughtUp: &synodpb.CaughtUp{LastIndex: index}}}
}

func TestCaughtUpWithTheLastEntry(t *testing.T) {
	client, ctx := serve(t, func(server *grpc.Server) { synodpb.RegisterLogServer(server, slowLog{}) }), within(t, time.Minute)
	for _, options := range [][]synod.SubscribeOption{nil, {synod.UntilTail()}} {
		subscription, err := client.Subscribe(ctx, synod.FromFirst(), options...)
		if err != nil {
			t.Fatal(err)
		}
		for index := uint64(1); index <= 4; index++ {
			entry, err := subscription.Next(ctx)
			if caughtUp := subscription.CaughtUp(); err != nil || entry.Index != index || caughtUp != (index == 4) {
				t.Errorf("entry %d: got %d, caught up: %v, %v", index, entry.Index, caughtUp, err)
			}
		}
	}
}

// timedLog has 5 entries at the start of a subscription from a time. Entry 6 has no time, and each later one has its index
// in seconds. It breaks a stream from an index after entry 8, and sends no caught-up event on it.
type timedLog struct{ synodpb.UnimplementedLogServer }

func (timedLog) Subscribe(request *synodpb.SubscribeRequest, stream grpc.ServerStreamingServer[synodpb.SubscribeResponse]) error {
	if request.GetTime() != nil {
		return stream.Send(caughtUpAt(5))
	}
	if request.GetFrom() == 6 {
		entries := []*synodpb.Entry{{Index: 6}}
		for index := range int64(2) {
			entries = append(entries, &synodpb.Entry{Index: uint64(7 + index), Time: &timestamppb.Timestamp{Seconds: 7 + index}})
		}
		_ = stream.Send(&synodpb.SubscribeResponse{Entries: entries})
	}
	return status.Error(codes.PermissionDenied, "the stream broke")
}

// serve returns a client of a fake member.
func serve(t *testing.T, register func(*grpc.Server)) *synod.Client {
	t.Helper()
	socket := filepath.Join(t.TempDir(), "s")
	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	register(server)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	client, err := synod.NewClient(synod.WithSocket(socket))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// A member resolves a time among the entries that it retains, so only an index shows a trim.
func TestStartAtATimeContinuesFromAnIndex(t *testing.T) {
	client := serve(t, func(server *grpc.Server) { synodpb.RegisterLogServer(server, timedLog{}) })
	// From an index, entry 8 is held back until the stream breaks.
	for start, indexes := range map[synod.Start][]uint64{synod.FromTime(time.Unix(8, 0)): {8}, synod.FromIndex(6): {6, 7, 8}} {
		ctx := within(t, 10*time.Second)
		subscription, err := client.Subscribe(ctx, start)
		if err != nil {
			t.Fatal(err)
		}
		for _, index := range indexes {
			if entry, err := subscription.Next(ctx); err != nil || entry.Index != index {
				t.Fatalf("entry %d: got %d, %v", index, entry.Index, err)
			}
		}
		if entry, err := subscription.Next(ctx); !errors.Is(err, synod.ErrTransport) {
			t.Errorf("at the end: %d, %v", entry.Index, err)
		}
	}
}

func TestCloseInsideAPageKeepsThroughAtTheLastReturnedEntry(t *testing.T) {
	client, ctx := serve(t, func(server *grpc.Server) { synodpb.RegisterLogServer(server, timedLog{}) }), within(t, time.Minute)
	subscription, err := client.Subscribe(ctx, synod.FromIndex(6))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := subscription.Next(ctx); errors.Join(err, subscription.Close()) != nil {
		t.Fatal(err)
	}
	if entry, err := subscription.Next(ctx); err != io.EOF || subscription.Through() != 6 {
		t.Errorf("entry %d, through %d: %v", entry.Index, subscription.Through(), err)
	}
}
