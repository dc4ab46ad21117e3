package shim

import (
	"cmp"
	"context"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"synod.dev/sdk/go/synodpb"
)

// watchStream multiplexes the watches of one client.
type watchStream struct {
	ctx    context.Context
	server *Server
	client pb.Watch_WatchServer
	tasks  sync.WaitGroup

	// mutex guards the watches and all sends, so that no progress notification overtakes an event.
	mutex   sync.Mutex
	watches map[int64]*watch
	nextID  int64
}

type watch struct {
	id      int64
	request *pb.WatchCreateRequest
	cancel  context.CancelFunc
	// compacted is the compacted revision when the watch was created.
	compacted int64
	// through is the revision up to which all events have been sent.
	through int64
	// isInFuture is set while the log has not reached `through`, which must then not be reported as progress.
	isInFuture bool
	// progressDueAt is the revision at which the client has requested a progress notification, or 0.
	progressDueAt int64
}

// Watch serves each watch of a client from a subscription of its own.
func (s *Server) Watch(client pb.Watch_WatchServer) error {
	ctx, cancel := context.WithCancel(client.Context())
	stream := &watchStream{ctx: ctx, server: s, client: client, watches: map[int64]*watch{}}
	defer stream.tasks.Wait()
	defer cancel()
	for {
		request, err := client.Recv()
		if err != nil {
			return err
		}
		revision, err := s.currentRevision(ctx)
		if err != nil {
			return err
		}
		switch r := request.RequestUnion.(type) {
		case *pb.WatchRequest_CreateRequest:
			if err := stream.create(r.CreateRequest, revision); err != nil {
				return err
			}
		case *pb.WatchRequest_CancelRequest:
			stream.cancel(r.CancelRequest.WatchId, revision)
		case *pb.WatchRequest_ProgressRequest:
			stream.requestProgress(revision)
		}
	}
}

func (s *watchStream) create(r *pb.WatchCreateRequest, revision int64) error {
	if r.WatchId != 0 || len(r.Filters) > 0 {
		return s.server.unsupported("filters, and watch ids chosen by the client")
	}
	compacted, err := s.server.compactedRevision(s.ctx)
	if err != nil {
		return err
	}
	s.mutex.Lock()
	defer s.mutex.Unlock()
	id := s.nextID
	s.nextID++
	s.send(&pb.WatchResponse{Header: header(revision), WatchId: id, Created: true})
	start := cmp.Or(r.StartRevision, revision+1)
	if start < compacted {
		s.send(&pb.WatchResponse{Header: header(revision), WatchId: id, Canceled: true, CompactRevision: compacted})
		return nil
	}
	ctx, cancel := context.WithCancel(s.ctx)
	w := &watch{id: id, request: r, cancel: cancel, compacted: compacted, through: max(start-1, 1), isInFuture: start-1 > revision}
	s.watches[id] = w
	s.tasks.Go(func() { _ = s.server.retry(ctx, "Subscribe", func() error { return s.follow(ctx, w) }) })
	if r.ProgressNotify {
		s.tasks.Go(func() { s.notifyPeriodically(ctx, w) })
	}
	return nil
}

func (s *watchStream) cancel(id, revision int64) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if w := s.watches[id]; w != nil {
		w.cancel()
		delete(s.watches, id)
		s.send(&pb.WatchResponse{Header: header(revision), WatchId: id, Canceled: true})
	}
}

// follow forwards a subscription until it fails. It neither sorts nor deduplicates, which could hide a defect of the log.
func (s *watchStream) follow(ctx context.Context, w *watch) error {
	start := &synodpb.SubscribeRequest_From{From: indexOf(w.through + 1)}
	subscription, err := s.server.log.Subscribe(ctx, &synodpb.SubscribeRequest{Start: start, Query: anyOf(anyKey)})
	if err != nil {
		return err
	}
	for {
		page, err := subscription.Recv()
		if err != nil {
			return err
		}
		var selected []*mvccpb.Event
		for _, entry := range page.Entries {
			if s.server.options.Mutant == WatchGaps && entry.Index%10 == 0 {
				continue
			}
			events, err := decodeEvents(entry.Payload, entry.Index)
			if err != nil {
				return err
			}
			selected = append(selected, w.selectEvents(events)...)
		}
		s.deliver(w, selected, revisionOf(page.Through))
	}
}

func (w *watch) selectEvents(events []*mvccpb.Event) (selected []*mvccpb.Event) {
	keys := keyRange{w.request.Key, w.request.RangeEnd}
	for _, event := range events {
		// etcd has lost the values that were replaced up to the compacted revision, and Kubernetes tests for that.
		if !w.request.PrevKv || event.Kv.ModRevision <= w.compacted {
			event.PrevKv = nil
		}
		if keys.contains(event.Kv.Key) {
			selected = append(selected, event)
		}
	}
	return selected
}

func (s *watchStream) deliver(w *watch, events []*mvccpb.Event, through int64) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.watches[w.id] == nil {
		return
	}
	if through > w.through {
		w.through, w.isInFuture = through, false
	}
	if len(events) > 0 {
		s.send(&pb.WatchResponse{Header: header(w.through), WatchId: w.id, Events: events})
	}
	if w.progressDueAt != 0 {
		s.notify(w)
	}
}

func (s *watchStream) requestProgress(revision int64) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	for _, w := range s.watches {
		w.progressDueAt = revision
		s.notify(w)
	}
}

func (s *watchStream) notifyPeriodically(ctx context.Context, w *watch) {
	ticks := time.Tick(s.server.options.ProgressInterval)
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticks:
			s.mutex.Lock()
			s.notify(w)
			s.mutex.Unlock()
		}
	}
}

// notify sends a progress notification, unless the watch is behind the revision at which one was requested.
func (s *watchStream) notify(w *watch) {
	if s.watches[w.id] != nil && !w.isInFuture && w.through >= w.progressDueAt {
		w.progressDueAt = 0
		s.send(&pb.WatchResponse{Header: header(w.through), WatchId: w.id})
	}
}

// send ignores errors: a broken stream also fails in Recv, which ends all its watches.
func (s *watchStream) send(response *pb.WatchResponse) { _ = s.client.Send(response) }
