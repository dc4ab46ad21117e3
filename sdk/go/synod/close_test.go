package synod_test

import (
	"errors"
	"net"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"synod.dev/sdk/go/synod"
	"synod.dev/sdk/go/synodpb"
)

// vanishing takes appends, and breaks the stream before it responds: the log may have them.
type vanishing struct {
	synodpb.UnimplementedLogServer
	taken chan struct{}
}

func (v *vanishing) AppendStream(stream grpc.BidiStreamingServer[synodpb.AppendStreamRequest, synodpb.AppendStreamResponse]) error {
	if err := stream.SendHeader(metadata.Pairs("synod-log", "a")); err != nil {
		return err
	}
	if _, err := stream.Recv(); err != nil {
		return err
	}
	select {
	case v.taken <- struct{}{}:
	default:
	}
	return status.Error(codes.Unavailable, "the member ends")
}

// Close gives up at the client's timeout. An append that may be in the log then has an unknown outcome.
func TestCloseKeepsAnUnknownOutcome(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s")
	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server, member := grpc.NewServer(), &vanishing{taken: make(chan struct{}, 1)}
	synodpb.RegisterLogServer(server, member)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	client, err := synod.NewClient(synod.WithSocket(socket), synod.WithTimeout(100*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	pending := client.Submit(within(t, time.Minute), []synod.NewEntry{{Payload: []byte("a")}}, synod.WithKey("order-1"))
	<-member.taken
	_ = client.Close()
	if _, err := pending.Wait(); !errors.Is(err, synod.ErrOutcomeUnknown) || !errors.Is(err, synod.ErrClosed) {
		t.Errorf("it ended with %v", err)
	}
}
