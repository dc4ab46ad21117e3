package shim

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"synod.dev/sdk/go/synodpb"
)

const retryInterval = 50 * time.Millisecond

func (s *Server) connect(socket string) {
	reconnect := backoff.Config{BaseDelay: retryInterval, Multiplier: 1, MaxDelay: retryInterval}
	member, err := grpc.NewClient("unix:"+socket,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: reconnect, MinConnectTimeout: time.Minute}),
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true)),
		grpc.WithUnaryInterceptor(func(ctx context.Context, method string, request, response any,
			connection *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
			return s.retry(ctx, method, func() error { return invoke(ctx, method, request, response, connection, options...) })
		}))
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { _ = member.Close() })
	s.log = synodpb.NewLogClient(member)
	s.tables = synodpb.NewTablesClient(member)
	s.locks = synodpb.NewLocksClient(member)
	s.consumers = synodpb.NewConsumersClient(member)
}

// retry repeats a request while the member is unavailable. All requests of the shim are idempotent.
//
// etcd's validators accept any failed request, so an error that no fault explains fails the test here.
func (s *Server) retry(ctx context.Context, method string, request func() error) error {
	for {
		err := request()
		if err == nil || isConflict(err) || reason(err) == synodpb.Reason_REASON_NOT_FOUND {
			return err
		}
		if ctx.Err() == nil && !isTransient(err) {
			s.t.Errorf("%s failed with %v: %v", method, reason(err), err)
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(retryInterval):
		}
	}
}

func isTransient(err error) bool {
	switch reason(err) {
	case synodpb.Reason_REASON_NO_LEADER, synodpb.Reason_REASON_OUTCOME_UNKNOWN, synodpb.Reason_REASON_DEADLINE,
		synodpb.Reason_REASON_INTERRUPTED, synodpb.Reason_REASON_BEHIND, synodpb.Reason_REASON_NOT_ACTIVE:
		return true
	case synodpb.Reason_REASON_BACKPRESSURE:
		// Even without load: a follower reports this for any forwarded append that its leader has declined to propose.
		return true
	case synodpb.Reason_REASON_UNSPECIFIED:
		// The error is from the transport.
		code := status.Code(err)
		return code == codes.Unavailable || code == codes.DeadlineExceeded || code == codes.Canceled
	}
	return false
}

// isConflict reports whether an append was rejected because something that it had read has changed.
func isConflict(err error) bool {
	return reason(err) == synodpb.Reason_REASON_CONDITION_FAILED || reason(err) == synodpb.Reason_REASON_LEASE_LOST
}

func reason(err error) synodpb.Reason {
	for _, detail := range status.Convert(err).Details() {
		if failure, ok := detail.(*synodpb.Failure); ok {
			return failure.Reason
		}
	}
	return synodpb.Reason_REASON_UNSPECIFIED
}
