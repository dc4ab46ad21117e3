package synod

import (
	"context"
	"slices"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	"synod.dev/sdk/go/synodpb"
)

// logHeader has the log id in requests and responses.
const logHeader = "synod-log"

// LogID returns the id of the log that the client is bound to, and asks the member if it is not bound yet. Store it with
// every index that you keep outside the log, and pass it to the next client with [WithLogID].
func (c *Client) LogID(ctx context.Context) (string, error) {
	return retry(ctx, c, func(ctx context.Context, request *synodpb.ServerInfoRequest, _ ...grpc.CallOption) (string, error) {
		if c.binding.get() == "" {
			// Every grant allows this request.
			if _, err := c.cluster.ServerInfo(ctx, request); err != nil {
				return "", err
			}
		}
		if id := c.binding.get(); id != "" {
			return id, ctx.Err()
		}
		return "", noLog()
	}, &synodpb.ServerInfoRequest{})
}

// Position is how far a state machine that stores its own state has come.
type Position struct {
	// LogID is the log that the index belongs to.
	LogID string
	// Index is that up to which every match is in the state.
	Index uint64
}

// CheckPosition returns [ErrOtherLog] unless the position belongs to this log, or to one from which it has taken over by
// switchovers, which keep indexes valid. A position beyond the end of the log does not belong to it.
func (c *Client) CheckPosition(ctx context.Context, position Position) error {
	if err := c.checkLogID(ctx, position); err != nil || position.Index == 0 {
		return err
	}
	// The first read needs no leader. The second tells a member that lags from a log that has lost entries.
	for _, consistency := range []Consistency{Sequential, Linearizable} {
		if tail, err := c.Tail(ctx, consistency); err != nil || tail >= position.Index {
			return err
		}
	}
	return local(ErrOtherLog, "the position is beyond the end of the log, which was rolled back: rebuild your copy, without a position")
}

func (c *Client) checkLogID(ctx context.Context, position Position) error {
	if logID, err := c.LogID(ctx); err != nil || logID == position.LogID {
		return err
	}
	info, err := retry(ctx, c, c.cluster.ServerInfo, &synodpb.ServerInfoRequest{})
	if err != nil || slices.Contains(info.GetSuccession(), position.LogID) {
		return err
	}
	return local(ErrOtherLog, "the position belongs to another log: rebuild your copy, without a position")
}

func noLog() *Error {
	err := local(ErrNotActive, "this member belongs to no cluster yet")
	err.code = codes.Unavailable
	return err
}

// binding is the log id of a client. As a gRPC interceptor it covers every request.
type binding struct{ id atomic.Pointer[string] }

func (b *binding) get() string {
	if id := b.id.Load(); id != nil {
		return *id
	}
	return ""
}

func logIDIn(headers metadata.MD) string {
	if ids := headers.Get(logHeader); len(ids) > 0 {
		return ids[0]
	}
	return ""
}

// verify checks the response to a request that was sent without an id. The first id binds the client.
func (b *binding) verify(headers metadata.MD) error {
	id := logIDIn(headers)
	if id == "" || b.id.CompareAndSwap(nil, &id) || id == b.get() {
		return nil
	}
	return local(ErrOtherLog, "this client is bound to the log %s, but the member has the log %s, which was restored or "+
		"created again: discard stored indexes, and create a new client", b.get(), id)
}

func (b *binding) unary(
	ctx context.Context, method string, request, response any, connection *grpc.ClientConn, invoke grpc.UnaryInvoker,
	options ...grpc.CallOption,
) error {
	isStatus := method == synodpb.Cluster_Status_FullMethodName
	if id := b.get(); id != "" && !isStatus {
		return invoke(metadata.AppendToOutgoingContext(ctx, logHeader, id), method, request, response, connection, options...)
	}
	var headers, trailers metadata.MD
	err := invoke(ctx, method, request, response, connection, append(options, grpc.Header(&headers), grpc.Trailer(&trailers))...)
	if other := b.verify(metadata.Join(headers, trailers)); other != nil && !isStatus {
		return other
	}
	return err
}

func (b *binding) stream(
	ctx context.Context, description *grpc.StreamDesc, connection *grpc.ClientConn, method string, open grpc.Streamer,
	options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	if id := b.get(); id != "" {
		return open(metadata.AppendToOutgoingContext(ctx, logHeader, id), description, connection, method, options...)
	}
	stream, err := open(ctx, description, connection, method, options...)
	if err != nil {
		return nil, err
	}
	return &unboundStream{ClientStream: stream, binding: b}, nil
}

// unboundStream is a stream that was opened without an id.
type unboundStream struct {
	grpc.ClientStream
	binding  *binding
	verified bool
}

func (s *unboundStream) Header() (metadata.MD, error) {
	headers, err := s.ClientStream.Header()
	if err != nil {
		return nil, err
	}
	return headers, s.binding.verify(headers)
}

func (s *unboundStream) RecvMsg(message any) error {
	if !s.verified {
		if _, err := s.Header(); err != nil {
			return err
		}
		s.verified = true
	}
	err := s.ClientStream.RecvMsg(message)
	if err != nil {
		// A rejection has no headers, only trailers.
		if other := s.binding.verify(s.Trailer()); other != nil {
			return other
		}
	}
	return err
}
