package synod_test

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"synod.dev/sdk/go/synod"
	"synod.dev/sdk/go/synodpb"
)

// brokenWatches sends at most one row on each stream, and then fails.
type brokenWatches struct {
	synodpb.UnimplementedTablesServer
	opened atomic.Int32
}

func (b *brokenWatches) WatchTable(request *synodpb.WatchTableRequest, stream grpc.ServerStreamingServer[synodpb.WatchTableResponse]) error {
	lost := status.New(codes.Unavailable, "lost")
	compacted, _ := status.New(codes.OutOfRange, "").WithDetails(&synodpb.Failure{Reason: synodpb.Reason_REASON_COMPACTED})
	step := []struct {
		key     string
		through *uint64
		end     *status.Status
	}{
		{"partial", nil, lost}, {"a", new(uint64(5)), lost}, {"b", new(uint64(6)), compacted},
		{"partial", nil, compacted}, {"c", new(uint64(9)), compacted}, {"", nil, compacted},
	}[b.opened.Add(1)-1]
	if step.key == "" {
		return step.end.Err()
	}
	row := &synodpb.Row{Key: step.key, Value: fmt.Append(nil, request.GetAfter())}
	_ = stream.Send(&synodpb.WatchTableResponse{Rows: []*synodpb.Row{row}, Through: step.through})
	return step.end.Err()
}

func TestTableWatchResumesOrStartsAgain(t *testing.T) {
	client := serve(t, func(server *grpc.Server) { synodpb.RegisterTablesServer(server, &brokenWatches{}) })
	values, copies := map[string][]byte{}, []string{}
	var last error
	for update, err := range client.Table("t").Watch(within(t, time.Minute), "") {
		if last = err; err == nil {
			update.ApplyTo(values)
			copies = append(copies, fmt.Sprintf("%s", values))
		}
	}
	if !slices.Equal(copies, []string{"map[a:0]", "map[a:0 b:5]", "map[c:0]"}) || !errors.Is(last, synod.ErrCompacted) {
		t.Errorf("%v: %v", copies, last)
	}
}
