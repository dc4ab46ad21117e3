package synod

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"synod.dev/sdk/go/synodpb"
)

const (
	// A member serves a batch on one thread, so several small ones are faster than a large one.
	batchLoads, batchesInFlight = 64, 4

	tagBytes = 255
)

// batcher combines concurrent loads of streams into one request, which costs far more than their entries.
//
// A few batches are in flight, and the loads that begin meanwhile go into the next one. So a batch is sent after all its loads
// have begun, and is linearizable for each. A load waits for a slow batch, and joins another after a transient failure,
// so overload never multiplies requests. It is sent alone only if the member declines to serve it in a batch.
type batcher struct {
	client     *Client
	inProgress atomic.Int64

	mu sync.Mutex
	// waiting are the batches that have not been sent.
	waiting []*loadBatch
	senders int
}

type loadBatch struct {
	reads []*synodpb.ReadRequest
	// deadline is the latest of its loads.
	deadline time.Time
	// done is closed when pages or err is set.
	done  chan struct{}
	pages pageBatch
	err   *Error
}

// streamOf returns the tag of a linearizable load of one stream, or else "".
func streamOf(load *synodpb.ReadRequest) string {
	if load.From > 1 {
		return ""
	}
	items := load.GetQuery().GetItems()
	if load.Consistency != nil || len(items) != 1 || len(items[0].Types)+len(items[0].Categories) > 0 || len(items[0].Tags) != 1 {
		return ""
	}
	if tag := items[0].Tags[0]; len(tag) <= tagBytes {
		return tag
	}
	return ""
}

// readPage returns the response to a load's request. A lone load is not batched: it would only pay for the handover.
func (b *batcher) readPage(ctx context.Context, load *synodpb.ReadRequest) (*page, error) {
	isAlone, stream := b.inProgress.Add(1) == 1, streamOf(load)
	defer b.inProgress.Add(-1)
	if isAlone || stream == "" || ctx.Err() != nil {
		return b.client.readPage(ctx, load)
	}
	if _, hasDeadline := ctx.Deadline(); !hasDeadline {
		var cancel context.CancelFunc
		ctx, cancel = b.client.bounded(ctx)
		defer cancel()
	}
	wanted, delays := &synodpb.ReadRequest{Stream: &stream}, newBackoff()
	var failure *Error
	for {
		batch, position := b.join(wanted, b.client.deadline(ctx))
		select {
		case <-batch.done:
		case <-ctx.Done():
			if failure != nil && ctx.Err() == context.DeadlineExceeded {
				return nil, failure.because(ctx.Err())
			}
			return nil, interrupted(ctx)
		}
		if position < len(batch.pages) && batch.pages[position].Next != 0 {
			return batch.pages[position], nil
		}
		if batch.err == nil || !batch.err.retryable() || b.client.ctx.Err() != nil {
			return b.client.readPage(ctx, load)
		}
		failure = batch.err.after(failure)
		waiting, unlink := linked(ctx, b.client.ctx)
		err := delays.wait(waiting, failure)
		unlink()
		if err != nil {
			return nil, err
		}
	}
}

func (b *batcher) join(wanted *synodpb.ReadRequest, deadline time.Time) (batch *loadBatch, position int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.waiting) == 0 || len(b.waiting[len(b.waiting)-1].reads) == batchLoads {
		batch = &loadBatch{done: make(chan struct{})}
		if b.senders < batchesInFlight {
			if !b.client.spawn(b.send) {
				close(batch.done)
				return batch, 0
			}
			b.senders++
		}
		b.waiting = append(b.waiting, batch)
	}
	batch = b.waiting[len(b.waiting)-1]
	if deadline.After(batch.deadline) {
		batch.deadline = deadline
	}
	batch.reads = append(batch.reads, wanted)
	return batch, len(batch.reads) - 1
}

func (b *batcher) take() *loadBatch {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.waiting) == 0 {
		b.senders--
		return nil
	}
	batch := b.waiting[0]
	b.waiting = slices.Delete(b.waiting, 0, 1)
	return batch
}

func (b *batcher) send() {
	for batch := b.take(); batch != nil; batch = b.take() {
		ctx, cancel := context.WithTimeout(b.client.ctx, min(time.Until(batch.deadline), attemptTimeout))
		request := &synodpb.ReadBatchRequest{Reads: batch.reads}
		if err := b.client.requests.Invoke(ctx, synodpb.Log_ReadBatch_FullMethodName, request, &batch.pages, withEntryCodec); err != nil {
			batch.pages, batch.err = nil, failed(err)
		}
		cancel()
		close(batch.done)
	}
}
