package shim

import (
	"bytes"
	"context"
	"encoding/hex"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"
	"synod.dev/sdk/go/synodpb"
)

const (
	keyTable = "key"
	// anyKey stands for the whole table in anyOf.
	anyKey = keyTable
)

func revisionOf(index uint64) int64 { return int64(index) + 1 }

func indexOf(revision int64) uint64 { return uint64(revision - 1) }

// rowKey encodes any bytes as text, and preserves their order and their prefixes.
func rowKey(key []byte) string { return hex.EncodeToString(key) }

func keyTag(key []byte) string { return keyTable + ":" + rowKey(key) }

func anyOf(tags ...string) *synodpb.Query {
	query := &synodpb.Query{}
	for _, tag := range tags {
		item := &synodpb.QueryItem{Tags: []string{tag}}
		if tag == anyKey {
			item = &synodpb.QueryItem{Categories: []string{keyTable}}
		}
		query.Items = append(query.Items, item)
	}
	return query
}

func atLeast(revision int64) *synodpb.Consistency {
	sequential := &synodpb.Sequential{AtLeast: indexOf(revision)}
	return &synodpb.Consistency{Kind: &synodpb.Consistency_Sequential{Sequential: sequential}}
}

// keyRange is a half-open interval. Without an end it is a single key, and the end "\x00" is infinity.
type keyRange struct{ start, end []byte }

func (r keyRange) isSingle() bool { return len(r.end) == 0 }

func (r keyRange) isUnbounded() bool { return string(r.end) == "\x00" }

func (r keyRange) contains(key []byte) bool {
	if r.isSingle() {
		return bytes.Equal(key, r.start)
	}
	return bytes.Compare(key, r.start) >= 0 && (r.isUnbounded() || bytes.Compare(key, r.end) < 0)
}

func (r keyRange) commonPrefix() []byte {
	length := 0
	for !r.isUnbounded() && length < min(len(r.start), len(r.end)) && r.start[length] == r.end[length] {
		length++
	}
	return r.start[:length]
}

// encodeEvents returns the payload of a transaction. WatchResponse is just a convenient list of events.
func encodeEvents(events []*mvccpb.Event) ([]byte, error) {
	return proto.Marshal(&pb.WatchResponse{Events: events})
}

func decodeEvents(payload []byte, index uint64) ([]*mvccpb.Event, error) {
	var list pb.WatchResponse
	if err := proto.Unmarshal(payload, &list); err != nil {
		return nil, err
	}
	setRevision(list.Events, revisionOf(index))
	return list.Events, nil
}

// setRevision completes the events of a transaction, whose revision is unknown until it has been appended.
func setRevision(events []*mvccpb.Event, revision int64) {
	for _, event := range events {
		event.Kv.ModRevision = revision
		if event.Kv.Version == 1 {
			event.Kv.CreateRevision = revision
		}
	}
}

// currentRevision is the linearization point of reads: the rest of a request reads the log as of this revision.
func (s *Server) currentRevision(ctx context.Context) (int64, error) {
	request := &synodpb.TailRequest{}
	if s.options.Mutant == StaleReads {
		request.Consistency = atLeast(1)
	}
	tail, err := s.log.Tail(ctx, request)
	return revisionOf(tail.GetLastIndex()), err
}

// readAt returns the keys of a range as of a revision, in the order in which the member lists them.
func (s *Server) readAt(ctx context.Context, keys keyRange, revision int64) ([]*mvccpb.KeyValue, error) {
	if len(keys.start) == 0 {
		return nil, rpctypes.ErrGRPCEmptyKey
	}
	if indexOf(revision) == 0 {
		return nil, nil
	}
	rows, err := s.latestRows(ctx, keys, revision)
	if err != nil {
		return nil, err
	}
	var found []*mvccpb.KeyValue
	for _, row := range rows {
		events, err := s.lastChange(ctx, row, revision)
		if err != nil {
			return nil, err
		}
		for _, event := range events {
			if event.Type == mvccpb.PUT && rowKey(event.Kv.Key) == row.Key && keys.contains(event.Kv.Key) {
				found = append(found, event.Kv)
			}
		}
	}
	return found, nil
}

// latestRows returns a superset of the rows of a range, which are at least as new as a revision.
func (s *Server) latestRows(ctx context.Context, keys keyRange, revision int64) ([]*synodpb.Row, error) {
	if keys.isSingle() {
		request := &synodpb.GetRowsRequest{Table: keyTable, Keys: []string{rowKey(keys.start)}, Consistency: atLeast(revision)}
		response, err := s.tables.GetRows(ctx, request)
		return response.GetRows(), err
	}
	var rows []*synodpb.Row
	request := &synodpb.ListRowsRequest{Table: keyTable, Prefix: rowKey(keys.commonPrefix()), Consistency: atLeast(revision)}
	for {
		page, err := s.tables.ListRows(ctx, request)
		if err != nil {
			return nil, err
		}
		rows = append(rows, page.Rows...)
		if page.Next == "" {
			return rows, nil
		}
		request.After = page.Next
	}
}

// lastChange returns the events of the last transaction up to a revision that has changed a row.
func (s *Server) lastChange(ctx context.Context, row *synodpb.Row, revision int64) ([]*mvccpb.Event, error) {
	if revisionOf(row.Version) <= revision {
		return decodeEvents(row.Value, row.Version)
	}
	// A table cannot be read as of an index, but the row's stream can.
	page, err := s.log.Read(ctx, &synodpb.ReadRequest{
		Mode: synodpb.ReadMode_READ_MODE_EVENTS,
		From: indexOf(revision), Reverse: true, Limit: 1, Query: anyOf(keyTable + ":" + row.Key), Consistency: atLeast(revision),
	})
	switch {
	case err != nil:
		return nil, err
	case len(page.Entries) > 0:
		return decodeEvents(page.Entries[0].Payload, page.Entries[0].Index)
	case page.Next != 0:
		return s.lastChange(ctx, row, revisionOf(page.Next))
	}
	return nil, nil
}

// Commit is a transaction in the log.
type Commit struct {
	// Events are its changes.
	Events []*mvccpb.Event
	// IsRevocation is set if it has deleted the keys of a lease.
	IsRevocation bool
}

// Commits returns all transactions up to a revision from this member's log. It uses no query, and so no index.
func (s *Server) Commits(ctx context.Context, revision int64) ([]Commit, error) {
	return s.matchingCommits(ctx, nil, revision)
}

func (s *Server) matchingCommits(ctx context.Context, query *synodpb.Query, revision int64) ([]Commit, error) {
	var commits []Commit
	for from := uint64(1); from <= indexOf(revision); {
		page, err := s.log.Read(ctx, &synodpb.ReadRequest{
			Mode: synodpb.ReadMode_READ_MODE_EVENTS, From: from, Query: query, Consistency: atLeast(revision),
		})
		if err != nil {
			return nil, err
		}
		for _, entry := range page.Entries {
			if entry.Index > indexOf(revision) {
				break
			}
			events, err := decodeEvents(entry.Payload, entry.Index)
			if err != nil {
				return nil, err
			}
			commits = append(commits, Commit{Events: events, IsRevocation: entry.Type == revocationType})
		}
		from = page.Next
	}
	return commits, nil
}
