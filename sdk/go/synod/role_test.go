package synod_test

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"

	"synod.dev/sdk/go/synodpb"
)

const recoveredEpoch = 511<<44 + 7

// replacedLog leads a recovered log, restarts, and then leads a new log.
type replacedLog struct {
	synodpb.UnimplementedClusterServer
}

func (replacedLog) WatchRole(_ *synodpb.WatchRoleRequest, stream grpc.ServerStreamingServer[synodpb.WatchRoleResponse]) error {
	roles := []*synodpb.WatchRoleResponse{{Leads: true, FencingEpoch: recoveredEpoch}, {FencingEpoch: 3}, {Leads: true, FencingEpoch: 5}}
	for _, role := range roles {
		if err := stream.Send(role); err != nil {
			return err
		}
	}
	return nil
}

func TestLeaderKeepsItsOwnEpoch(t *testing.T) {
	client := serve(t, func(server *grpc.Server) { synodpb.RegisterClusterServer(server, replacedLog{}) })
	var epochs []uint64
	for role, err := range client.WatchRole(within(t, time.Minute)) {
		if err != nil {
			t.Fatal(err)
		}
		if epochs = append(epochs, role.FencingEpoch); len(epochs) == 3 {
			break
		}
	}
	if !slices.Equal(epochs, []uint64{recoveredEpoch, recoveredEpoch, 5}) {
		t.Errorf("epochs: %v", epochs)
	}
}
