package machine_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"synod.dev/sdk/go/machine"
	"synod.dev/sdk/go/synod"
	pb "synod.dev/sdk/go/synodpb"
)

// scriptedMember lets a test play the member, for sequences that a real one produces only by chance.
type scriptedMember struct {
	pb.UnimplementedMachinesServer
	pb.UnimplementedCheckpointsServer
	client  *synod.Client
	streams chan scriptedStream
	reports chan scriptedReport
}

type scriptedStream struct {
	request *pb.FollowMachineRequest
	grpc.ServerStreamingServer[pb.FollowMachineResponse]
}

type scriptedReport struct {
	*pb.ReportReplicaRequest
	// answer takes the error of the request, or nil for a response with `continues` and a `skip_through` of 3.
	answer chan error
}

func newScriptedMember(t *testing.T) *scriptedMember {
	// The folder of t.TempDir may be too long for a socket.
	folder := must(os.MkdirTemp("", "synod-"))
	socket, server := filepath.Join(folder, "member.sock"), grpc.NewServer()
	m := &scriptedMember{streams: make(chan scriptedStream, 10), reports: make(chan scriptedReport, 10)}
	pb.RegisterMachinesServer(server, m)
	pb.RegisterCheckpointsServer(server, m)
	go server.Serve(must(net.Listen("unix", socket)))
	m.client = must(synod.NewClient(synod.WithSocket(socket)))
	t.Cleanup(func() {
		_ = m.client.Close()
		server.Stop()
		_ = os.RemoveAll(folder)
	})
	return m
}

func (m *scriptedMember) FollowMachine(request *pb.FollowMachineRequest, stream grpc.ServerStreamingServer[pb.FollowMachineResponse]) error {
	err := stream.Send(&pb.FollowMachineResponse{Instruction: &pb.FollowMachineResponse_Status{Status: &pb.ReplicaStatus{}}})
	m.streams <- scriptedStream{request, stream}
	<-stream.Context().Done()
	return err
}

func (m *scriptedMember) ReportReplica(ctx context.Context, request *pb.ReportReplicaRequest) (*pb.ReportReplicaResponse, error) {
	report := scriptedReport{request, make(chan error, 1)}
	m.reports <- report
	select {
	case err := <-report.answer:
		return &pb.ReportReplicaResponse{Continues: true, SkipThrough: 3}, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// FetchCheckpoint sends the same two bytes, whichever digest is asked for.
func (m *scriptedMember) FetchCheckpoint(request *pb.FetchCheckpointRequest, stream grpc.ServerStreamingServer[pb.FetchCheckpointResponse]) error {
	head := &pb.FetchCheckpointResponse{Checkpoint: &pb.Checkpoint{Index: request.GetIndex(), Length: 2, Digest: request.GetDigest()}}
	return errors.Join(stream.Send(head), stream.Send(&pb.FetchCheckpointResponse{Chunk: []byte("50")}))
}

func (m *scriptedMember) SaveCheckpoint(stream grpc.ClientStreamingServer[pb.SaveCheckpointRequest, pb.SaveCheckpointResponse]) error {
	<-stream.Context().Done()
	return stream.Context().Err()
}

func receive[T any](t *testing.T, from <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-from:
	case <-time.After(time.Minute):
		t.Fatalf("no %T has arrived", value)
	}
	return value
}

func (s scriptedStream) send(message *pb.FollowMachineResponse) { must(0, s.Send(message)) }

func (s scriptedStream) sendEntry(index uint64, text string, invalid ...uint64) {
	input := &pb.ApplyEntries{Entries: []*pb.Entry{{Index: index, Payload: []byte(text)}}, Invalid: invalid, Through: index}
	s.send(&pb.FollowMachineResponse{Instruction: &pb.FollowMachineResponse_Entries{Entries: input}})
}

func (s scriptedStream) sendRestore(index uint64, state string) {
	digest := sha256.Sum256([]byte(state))
	restore := &pb.RestoreCheckpoint{Checkpoint: &pb.Checkpoint{Index: index, Length: 2, Digest: digest[:]}}
	s.send(&pb.FollowMachineResponse{Id: index, Instruction: &pb.FollowMachineResponse_Restore{Restore: restore}})
}

var errUnavailable = status.Error(codes.Unavailable, "as asked")

func wantQueriesToWait(t *testing.T, replica *machine.Replica[int]) {
	t.Helper()
	if err := replica.QueryLocal(within(t, 50*time.Millisecond), t.Fail); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a query did not wait: %v", err)
	}
}

func TestFurtherSkipsAreReportedTogether(t *testing.T) {
	member := newScriptedMember(t)
	start(t, member.client, &account{skips: "7"})
	first := receive(t, member.streams)
	var entries []*pb.Entry
	for at, text := range []string{"7", "7", "7", "1"} {
		entries = append(entries, &pb.Entry{Index: uint64(at + 1), Payload: []byte(text)})
	}
	first.send(&pb.FollowMachineResponse{Instruction: &pb.FollowMachineResponse_Entries{Entries: &pb.ApplyEntries{Entries: entries, Through: 4}}})
	receive(t, member.reports).answer <- nil
	rest := receive(t, member.reports)
	rest.answer <- errUnavailable

	request, want := receive(t, member.streams).request, []uint64{2, 3}
	if !slices.Equal(rest.GetSkipped(), want) || !slices.Equal(request.GetSkipped(), want) || request.GetApplied() != 4 {
		t.Errorf("after the failure of %v, the replica sent %v", rest, request)
	}
}

func TestSkippedEntryCountsOnlyAfterItsReport(t *testing.T) {
	member, state := newScriptedMember(t), &account{skips: "7"}
	replica := start(t, member.client, state)
	first := receive(t, member.streams)
	first.sendEntry(1, "1")
	first.sendEntry(2, "7")
	report := receive(t, member.reports)
	wantQueriesToWait(t, replica)
	report.answer <- errUnavailable

	second := receive(t, member.streams)
	if got := second.request; !slices.Equal(report.GetSkipped(), []uint64{2}) || got.GetApplied() != 1 || !got.GetStarted() || got.GetReplica() != first.request.GetReplica() {
		t.Errorf("after the failure of %v, the replica sent %v", report, got)
	}
	second.sendEntry(2, "50", 2)
	if err := replica.Wait(t.Context(), 2); err != nil || state.balance != 1 || len(member.reports) > 0 {
		t.Errorf("an entry that all have skipped left a balance of %d and %d reports: %v", state.balance, len(member.reports), err)
	}
}

func TestFailureIsReportedBeforeTheReplicaStops(t *testing.T) {
	member := newScriptedMember(t)
	replica := start(t, member.client, &account{})
	stream := receive(t, member.streams)
	stream.sendEntry(3, "no amount")
	report := receive(t, member.reports)
	wantQueriesToWait(t, replica)
	if report.GetFailure() != pb.ReplicaFailure_REPLICA_FAILURE_APPLY || report.GetFailedAt() != 3 || replica.Err() != nil || stream.Context().Err() != nil {
		t.Errorf("at the report %v, the replica has the error %v, and its stream %v", report, replica.Err(), stream.Context().Err())
	}
	// The member never answers, and the replica stops all the same.
	if err := awaitStop(t, replica); !errors.Is(err, machine.ErrMachineFailed) {
		t.Errorf("it stopped with %v", err)
	}
}

func TestDamagedDownloadIsNoFaultOfTheMachine(t *testing.T) {
	member, state := newScriptedMember(t), &account{}
	replica := start(t, member.client, state)
	receive(t, member.streams).sendRestore(9, "51")
	report := receive(t, member.reports)
	report.answer <- errUnavailable
	stream := receive(t, member.streams)
	if report.GetFailure() != pb.ReplicaFailure_REPLICA_FAILURE_TRANSFER || stream.request.Applied != nil {
		t.Errorf("after the report %v, the replica sent %v", report, stream.request)
	}
	wantQueriesToWait(t, replica)

	stream.sendRestore(5, "50")
	receive(t, member.reports).answer <- nil
	var balance int
	if err := replica.QueryLocal(t.Context(), func() { balance = state.balance }); err != nil || balance != 50 || replica.Applied() != 5 {
		t.Errorf("the balance is %d at index %d: %v", balance, replica.Applied(), err)
	}
}

func TestSecondSaveIsDeclinedWhileTheFirstRuns(t *testing.T) {
	member := newScriptedMember(t)
	var open atomic.Int64
	replica := start(t, member.client, &blob{open: &open})
	stream := receive(t, member.streams)
	for id := range uint64(2) {
		stream.send(&pb.FollowMachineResponse{Id: id + 1, Instruction: &pb.FollowMachineResponse_Save{Save: &pb.SaveState{}}})
	}
	if report := receive(t, member.reports); report.GetId() != 2 || report.GetFailure() != pb.ReplicaFailure_REPLICA_FAILURE_TRANSFER {
		t.Errorf("the first report is %v", report)
	}
	if _ = replica.Close(); open.Load() != 0 {
		t.Errorf("Close has left %d snapshots open", open.Load())
	}
}

func TestReleaseComesFromTheOptionTheEnvironmentOrTheBuild(t *testing.T) {
	member := newScriptedMember(t)
	releaseOf := func(m machine.Machine[int], options ...machine.Option) string {
		start(t, member.client, m, options...)
		return receive(t, member.streams).request.GetRelease()
	}
	t.Setenv("SYNOD_RELEASE", "")
	one, same, other := releaseOf(&account{}), releaseOf(&account{balance: 1}), releaseOf(&counter{})
	if len(one) != 12 || one != same || one == other {
		t.Errorf("the default releases are %q, %q and %q", one, same, other)
	}
	t.Setenv("SYNOD_RELEASE", "v7")
	if named, given := releaseOf(&account{}), releaseOf(&account{}, machine.Release("v8")); named != "v7" || given != "v8" {
		t.Errorf("the releases are %q and %q", named, given)
	}
}
