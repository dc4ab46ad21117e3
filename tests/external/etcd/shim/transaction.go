package shim

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"synod.dev/sdk/go/synodpb"
)

// transaction is one attempt to execute a request with optimistic concurrency control.
type transaction struct {
	ctx    context.Context
	server *Server
	// header has the revision that is read, and after the commit the one that was written. All responses share it.
	header    *pb.ResponseHeader
	readTags  []string
	writes    []*mvccpb.Event
	lease     *synodpb.LockToken
	entryType string
}

// transact executes a request again and again, until nothing that it has read has changed before its commit.
func transact[Request, Response any](
	ctx context.Context, s *Server, request Request, execute func(*transaction, Request) (*Response, error),
) (*Response, error) {
	for {
		revision, err := s.currentRevision(ctx)
		if err != nil {
			return nil, err
		}
		t := &transaction{ctx: ctx, server: s, header: header(revision)}
		response, err := execute(t, request)
		if err != nil || len(t.writes) == 0 {
			return response, err
		}
		if err := t.commit(); !isConflict(err) {
			return response, err
		}
	}
}

func (t *transaction) commit() error {
	payload, err := encodeEvents(t.writes)
	if err != nil {
		return err
	}
	entry := &synodpb.NewEntry{Type: t.entryType, Payload: payload}
	for _, event := range t.writes {
		entry.Tags = append(entry.Tags, keyTag(event.Kv.Key))
	}
	if t.lease != nil {
		entry.Tags = append(entry.Tags, t.lease.Name)
	}
	request := &synodpb.AppendRequest{
		Entries:    []*synodpb.NewEntry{entry},
		Conditions: []*synodpb.Condition{{FailIf: anyOf(t.readTags...), After: indexOf(t.header.Revision)}},
		Lock:       t.lease,
		// Without a key, a retry would conflict with its own first attempt, and the request would be executed twice.
		Identity: &synodpb.AppendRequest_Key{Key: &synodpb.IdempotencyKey{Key: []byte(rand.Text())}},
	}
	if t.server.options.Mutant == NoConditions {
		request.Conditions = nil
	}
	appended, err := t.server.log.Append(t.ctx, request)
	if err != nil {
		return err
	}
	t.header.Revision = revisionOf(appended.LastIndex)
	setRevision(t.writes, t.header.Revision)
	return nil
}

// read returns the current keys of a range, and makes the commit depend on them.
func (t *transaction) read(keys keyRange) ([]*mvccpb.KeyValue, error) {
	for _, event := range t.writes {
		if !keys.contains(event.Kv.Key) {
			continue
		}
		if !keys.isSingle() {
			return nil, t.server.unsupported("a range that its own transaction has written")
		}
		if event.Type == mvccpb.DELETE {
			return nil, nil
		}
		return []*mvccpb.KeyValue{event.Kv}, nil
	}
	if keys.isSingle() {
		t.readTags = append(t.readTags, keyTag(keys.start))
	} else {
		// A condition cannot name a range.
		t.readTags = append(t.readTags, anyKey)
	}
	return t.server.readAt(t.ctx, keys, t.header.Revision)
}

// readKey returns nil if the key does not exist.
func (t *transaction) readKey(key []byte) (*mvccpb.KeyValue, error) {
	found, err := t.read(keyRange{start: key})
	if len(found) == 0 {
		return nil, err
	}
	return found[0], nil
}

func (t *transaction) readRevision(keys keyRange, revision int64) ([]*mvccpb.KeyValue, error) {
	if revision <= 0 {
		return t.read(keys)
	}
	if revision > t.header.Revision {
		return nil, rpctypes.ErrGRPCFutureRev
	}
	compacted, err := t.server.compactedRevision(t.ctx)
	if err != nil {
		return nil, err
	}
	if revision < compacted {
		return nil, rpctypes.ErrGRPCCompacted
	}
	return t.server.readAt(t.ctx, keys, revision)
}

func (t *transaction) get(r *pb.RangeRequest) (*pb.RangeResponse, error) {
	isFiltered := cmp.Or(r.MinModRevision, r.MaxModRevision, r.MinCreateRevision, r.MaxCreateRevision) != 0
	if isFiltered || r.SortTarget != pb.RangeRequest_KEY || r.SortOrder == pb.RangeRequest_DESCEND {
		return nil, t.server.unsupported("sorted or filtered ranges")
	}
	found, err := t.readRevision(keyRange{r.Key, r.RangeEnd}, r.Revision)
	response := &pb.RangeResponse{Header: t.header, Count: int64(len(found))}
	if err != nil || r.CountOnly {
		return response, err
	}
	if r.Limit > 0 && response.Count > r.Limit {
		found, response.More = found[:r.Limit], true
	}
	for _, kv := range found {
		if r.KeysOnly {
			kv = &mvccpb.KeyValue{Key: kv.Key, CreateRevision: kv.CreateRevision, ModRevision: kv.ModRevision, Version: kv.Version}
		}
		response.Kvs = append(response.Kvs, kv)
	}
	return response, nil
}

func (t *transaction) put(r *pb.PutRequest) (*pb.PutResponse, error) {
	if r.IgnoreValue || r.IgnoreLease || r.PrevKv {
		return nil, t.server.unsupported("options of a put other than its lease")
	}
	if r.Lease != 0 {
		if err := t.requireLease(r.Lease); err != nil {
			return nil, err
		}
	}
	old, err := t.readKey(r.Key)
	if err != nil {
		return nil, err
	}
	kv := &mvccpb.KeyValue{
		Key: r.Key, Value: r.Value, Lease: r.Lease, Version: old.GetVersion() + 1, CreateRevision: old.GetCreateRevision(),
	}
	t.writes = append(t.writes, &mvccpb.Event{Type: mvccpb.PUT, Kv: kv, PrevKv: old})
	return &pb.PutResponse{Header: t.header}, nil
}

func (t *transaction) deleteRange(r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	found, err := t.read(keyRange{r.Key, r.RangeEnd})
	if err != nil {
		return nil, err
	}
	for _, old := range found {
		t.delete(old)
	}
	response := &pb.DeleteRangeResponse{Header: t.header, Deleted: int64(len(found))}
	if r.PrevKv {
		response.PrevKvs = found
	}
	return response, nil
}

// delete writes an ordinary event. A tombstone would hide the key's earlier revisions at once.
func (t *transaction) delete(old *mvccpb.KeyValue) {
	t.writes = append(t.writes, &mvccpb.Event{Type: mvccpb.DELETE, Kv: &mvccpb.KeyValue{Key: old.Key}, PrevKv: old})
}

func (t *transaction) txn(r *pb.TxnRequest) (*pb.TxnResponse, error) {
	response := &pb.TxnResponse{Header: t.header, Succeeded: true}
	operations := r.Success
	for _, comparison := range r.Compare {
		holds, err := t.compare(comparison)
		if err != nil {
			return nil, err
		}
		if !holds {
			response.Succeeded, operations = false, r.Failure
		}
	}
	for _, operation := range operations {
		result, err := t.execute(operation)
		if err != nil {
			return nil, err
		}
		response.Responses = append(response.Responses, result)
	}
	return response, nil
}

func (t *transaction) compare(c *pb.Compare) (bool, error) {
	if c.Result != pb.Compare_EQUAL || len(c.RangeEnd) > 0 {
		return false, t.server.unsupported("inequalities and comparisons of ranges")
	}
	kv, err := t.readKey(c.Key)
	switch c.Target {
	case pb.Compare_MOD:
		return kv.GetModRevision() == c.GetModRevision(), err
	case pb.Compare_VERSION:
		return kv.GetVersion() == c.GetVersion(), err
	case pb.Compare_VALUE:
		return kv != nil && bytes.Equal(kv.Value, c.GetValue()), err
	}
	return false, t.server.unsupported("comparisons of " + c.Target.String())
}

func (t *transaction) execute(operation *pb.RequestOp) (*pb.ResponseOp, error) {
	switch r := operation.Request.(type) {
	case *pb.RequestOp_RequestRange:
		response, err := t.get(r.RequestRange)
		return &pb.ResponseOp{Response: &pb.ResponseOp_ResponseRange{ResponseRange: response}}, err
	case *pb.RequestOp_RequestPut:
		response, err := t.put(r.RequestPut)
		return &pb.ResponseOp{Response: &pb.ResponseOp_ResponsePut{ResponsePut: response}}, err
	case *pb.RequestOp_RequestDeleteRange:
		response, err := t.deleteRange(r.RequestDeleteRange)
		return &pb.ResponseOp{Response: &pb.ResponseOp_ResponseDeleteRange{ResponseDeleteRange: response}}, err
	}
	return nil, t.server.unsupported("nested transactions")
}

// unsupported fails the test, so that a newer judge cannot pass because its new requests are rejected.
func (s *Server) unsupported(feature string) error {
	err := status.Errorf(codes.Unimplemented, "the shim does not support %s", feature)
	s.t.Error(err)
	return err
}
