package synod

import (
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	"synod.dev/sdk/go/synodpb"
)

// declarations are the queries with which a client has created its queues. Its claims carry them, so that it gets no job
// that it does not know.
type declarations struct {
	mu sync.Mutex
	// byQueue has queries that are never changed, because requests in flight share them.
	byQueue map[string]*synodpb.Query
}

// add adds to what the client has declared for a queue, as a creation adds to the queue's query.
func (d *declarations) add(queue string, added *synodpb.Query) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.byQueue == nil {
		d.byQueue = map[string]*synodpb.Query{}
	}
	former, exists := d.byQueue[queue]
	// A query without items matches everything.
	if len(added.GetItems()) == 0 || exists && len(former.GetItems()) == 0 {
		d.byQueue[queue] = &synodpb.Query{}
		return
	}
	items := slices.Clone(former.GetItems())
	for _, item := range added.GetItems() {
		if !slices.ContainsFunc(items, func(other *synodpb.QueryItem) bool { return proto.Equal(item, other) }) {
			items = append(items, proto.CloneOf(item))
		}
	}
	d.byQueue[queue] = &synodpb.Query{Items: items}
}

func (d *declarations) remove(queue string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.byQueue, queue)
}

// of returns the queries of a claim on these queues.
func (d *declarations) of(queues []string) []*synodpb.Query {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.byQueue) == 0 {
		return nil
	}
	queries := make([]*synodpb.Query, len(queues))
	for at, name := range queues {
		if queries[at] = d.byQueue[name]; queries[at] == nil {
			queries[at] = &synodpb.Query{}
		}
	}
	return queries
}
