// Package shim serves a part of etcd's API from a Synod log, so that tests written for etcd can judge Synod.
//
// The shim has no state and no cache, so each guarantee that those tests check must come from the log:
//
//	etcd                    Synod
//	key                     tag, and so a row of a table
//	transaction             one entry, with a condition on the keys that it has read
//	revision                index plus one, because an empty etcd is at revision 1
//	watch                   subscription
//	lease                   lock
//	compacted revision      position of a consumer
//
// It is not a product. It never removes an entry, and has only the requests and options that the tests use. A key must
// fit into a tag, and a transaction into an entry.
package shim

import (
	"context"
	"net"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/version"
	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"
	"synod.dev/sdk/go/synodpb"
)

// Mutant is a deliberate defect, which shows that a judge can fail.
type Mutant string

const (
	// NoConditions appends a transaction even if the keys that it has read have changed.
	NoConditions Mutant = "no-conditions"
	// StaleReads asks for sequential instead of linearizable reads.
	StaleReads Mutant = "stale-reads"
	// WatchGaps leaves out every tenth revision from watches.
	WatchGaps Mutant = "watch-gaps"
)

// Options are the settings of a shim.
type Options struct {
	// ProgressInterval is the time between the progress notifications of a watch; 0 for none.
	ProgressInterval time.Duration
	// ExpireLeases deletes the keys of expired leases in the background.
	ExpireLeases bool
	// Mutant is empty for a correct shim.
	Mutant Mutant
}

// Server is a shim in front of one member.
type Server struct {
	pb.UnimplementedKVServer
	pb.UnimplementedWatchServer
	pb.UnimplementedLeaseServer
	pb.UnimplementedMaintenanceServer

	// Endpoint is the URL for etcd's clients.
	Endpoint string

	t         testing.TB
	options   Options
	log       synodpb.LogClient
	tables    synodpb.TablesClient
	locks     synodpb.LocksClient
	consumers synodpb.ConsumersClient
}

// Start serves the member at a socket until the test ends. An unexpected error of the member fails the test.
func Start(t testing.TB, socket string, options Options) *Server {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := &Server{Endpoint: "http://" + listener.Addr().String(), t: t, options: options}
	s.connect(socket)

	allowPings := grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: time.Second})
	server := grpc.NewServer(grpc.WaitForHandlers(true), allowPings)
	pb.RegisterKVServer(server, s)
	pb.RegisterWatchServer(server, s)
	pb.RegisterLeaseServer(server, s)
	pb.RegisterMaintenanceServer(server, s)

	var tasks sync.WaitGroup
	tasks.Go(func() { _ = server.Serve(listener) })
	if options.ExpireLeases {
		tasks.Go(func() { s.expireLeases(t.Context()) })
	}
	t.Cleanup(func() {
		server.Stop()
		tasks.Wait()
	})
	return s
}

// Status reports a version, from which Kubernetes infers the features that it may use.
func (s *Server) Status(ctx context.Context, _ *pb.StatusRequest) (*pb.StatusResponse, error) {
	revision, err := s.currentRevision(ctx)
	return &pb.StatusResponse{Header: header(revision), Version: version.Version}, err
}

func header(revision int64) *pb.ResponseHeader {
	return &pb.ResponseHeader{ClusterId: 1, MemberId: 1, RaftTerm: 1, Revision: revision}
}
