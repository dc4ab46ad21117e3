package shim

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"synod.dev/sdk/go/synodpb"
)

// compactionConsumer records the compacted revision. An entry could not, because a compaction has no revision of its own.
const compactionConsumer = "compaction"

// Range reads keys.
func (s *Server) Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	return transact(ctx, s, r, (*transaction).get)
}

// RangeStream sends a whole range in one message.
func (s *Server) RangeStream(r *pb.RangeRequest, stream pb.KV_RangeStreamServer) error {
	response, err := s.Range(stream.Context(), r)
	if err != nil {
		return err
	}
	return stream.Send(&pb.RangeStreamResponse{RangeResponse: response})
}

// Put writes a key.
func (s *Server) Put(ctx context.Context, r *pb.PutRequest) (*pb.PutResponse, error) {
	return transact(ctx, s, r, (*transaction).put)
}

// DeleteRange deletes keys.
func (s *Server) DeleteRange(ctx context.Context, r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	return transact(ctx, s, r, (*transaction).deleteRange)
}

// Txn executes one of two lists of operations atomically.
func (s *Server) Txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	return transact(ctx, s, r, (*transaction).txn)
}

// Compact makes requests for earlier revisions fail. It removes nothing.
func (s *Server) Compact(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	compacted, err := s.compactedRevision(ctx)
	if err != nil {
		return nil, err
	}
	current, err := s.currentRevision(ctx)
	switch {
	case err != nil:
		return nil, err
	case r.Revision <= compacted:
		return nil, rpctypes.ErrGRPCCompacted
	case r.Revision > current:
		return nil, rpctypes.ErrGRPCFutureRev
	case r.Revision > 0:
		_, err = s.consumers.RegisterConsumer(ctx, &synodpb.RegisterConsumerRequest{Name: compactionConsumer, Index: new(indexOf(r.Revision))})
	}
	return &pb.CompactionResponse{Header: header(current)}, err
}

// compactedRevision is -1 before the first compaction, as in etcd.
func (s *Server) compactedRevision(ctx context.Context) (int64, error) {
	response, err := s.consumers.GetConsumer(ctx, &synodpb.GetConsumerRequest{Name: compactionConsumer})
	if reason(err) == synodpb.Reason_REASON_NOT_FOUND {
		return -1, nil
	}
	return revisionOf(response.GetConsumer().GetIndex()), err
}
