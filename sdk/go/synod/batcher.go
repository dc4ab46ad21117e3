package synod

import (
	"context"
	"io"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"synod.dev/sdk/go/synodpb"
)

const (
	// A member serves a batch on one thread, so several small ones are faster than a large one.
	batchLoads, batchesInFlight = 64, 4
	// idleInterval is how often an unused stream is looked for and closed: the member counts it as an open request.
	idleInterval = time.Second

	tagBytes = 255
)

// batcher sends loads of streams in batches on one stream, because a request costs far more than their entries.
//
// A few batches are in flight, and the loads that begin meanwhile go into the next one. A lone load is a batch of one. A batch is
// sent after all its loads have begun, so it is linearizable for each. A load waits for a slow batch, and joins another after a
// transient failure, so overload never multiplies requests. It gets a request of its own only if a batch cannot serve it.
type batcher struct {
	client *Client
	// consistency is that of all its loads. Sequential ones have their own batcher, so that they never wait for a quorum.
	consistency Consistency
	// wake has a token if there may be something to send.
	wake chan struct{}

	mu sync.Mutex
	// waiting are the batches that have not been sent.
	waiting []*loadBatch
	// inFlight are those without a response, by their ids.
	inFlight  map[uint64]*loadBatch
	lastID    uint64
	isRunning bool
}

type loadBatch struct {
	reads []*synodpb.ReadRequest
	// deadline is the latest of its loads.
	deadline time.Time
	// done is closed when pages or err is set.
	done  chan struct{}
	pages []*page
	err   *Error
}

func newBatcher(client *Client, consistency Consistency) *batcher {
	return &batcher{client: client, consistency: consistency, wake: make(chan struct{}, 1), inFlight: map[uint64]*loadBatch{}}
}

// streamOf returns the tag of a linearizable or sequential load of one stream, or else "".
func streamOf(load *synodpb.ReadRequest) string {
	if load.From > 1 {
		return ""
	}
	items := load.GetQuery().GetItems()
	if load.GetConsistency().GetStaleBounded() != nil || len(items) != 1 || len(items[0].Types)+len(items[0].Categories) > 0 || len(items[0].Tags) != 1 {
		return ""
	}
	if tag := items[0].Tags[0]; len(tag) <= tagBytes {
		return tag
	}
	return ""
}

// readPage returns the response to a load's request.
func (b *batcher) readPage(ctx context.Context, load *synodpb.ReadRequest) (*page, error) {
	stream := streamOf(load)
	// A shared stream cannot carry the headers of one caller, such as its trace.
	_, hasHeaders := metadata.FromOutgoingContext(ctx)
	if stream == "" || hasHeaders || ctx.Err() != nil {
		return b.client.readPage(ctx, load)
	}
	if _, hasDeadline := ctx.Deadline(); !hasDeadline {
		var cancel context.CancelFunc
		ctx, cancel = b.client.bounded(ctx)
		defer cancel()
	}
	wanted, delays := &synodpb.ReadRequest{Stream: &stream}, newBackoff()
	var failure *Error
	for timeout := attemptTimeout; ; timeout = nextTimeout(timeout, failure) {
		left := min(time.Until(b.client.deadline(ctx)), timeout)
		batch, position := b.join(wanted, time.Now().Add(left))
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
		failure = batch.err.afterAttempt(failure, left)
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
		if !b.isRunning && !b.client.spawn(b.run) {
			close(batch.done)
			return batch, 0
		}
		b.isRunning = true
		b.waiting = append(b.waiting, batch)
		b.signal()
	}
	batch = b.waiting[len(b.waiting)-1]
	if deadline.After(batch.deadline) {
		batch.deadline = deadline
	}
	batch.reads = append(batch.reads, wanted)
	return batch, len(batch.reads) - 1
}

// signal wakes the sender if it can send a batch. The caller holds the lock.
func (b *batcher) signal() {
	if len(b.waiting) > 0 && len(b.inFlight) < batchesInFlight {
		select {
		case b.wake <- struct{}{}:
		default:
		}
	}
}

// run opens one stream after the other, for as long as batches wait.
func (b *batcher) run() {
	for isRunning := true; isRunning; {
		err := b.runStream()
		b.mu.Lock()
		for _, batch := range b.inFlight {
			batch.err = err
			close(batch.done)
		}
		clear(b.inFlight)
		b.isRunning = len(b.waiting) > 0
		isRunning = b.isRunning
		b.mu.Unlock()
	}
}

// runStream sends batches until the stream is idle, or ends with an error.
func (b *batcher) runStream() *Error {
	ctx, cancel := context.WithCancel(b.client.ctx)
	defer cancel()
	description := &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}
	stream, err := b.client.requests.NewStream(ctx, description, synodpb.Log_ReadStream_FullMethodName, withEntryCodec)
	if err != nil {
		// The batches that would have been sent fail with the stream.
		for b.take() != nil {
		}
		return failed(err)
	}
	ended := make(chan *Error, 1)
	go func() { ended <- b.receive(stream) }()
	ticker := time.NewTicker(idleInterval)
	defer ticker.Stop()
	for wasUsed := false; ; {
		for request := b.take(); request != nil; request = b.take() {
			// If this fails, the receiver gets the cause.
			_ = stream.SendMsg(request)
			wasUsed = true
		}
		select {
		case <-b.wake:
		case err := <-ended:
			return err
		case <-ticker.C:
			if !wasUsed && !b.hasBatchesInFlight() {
				cancel()
				return <-ended
			}
			wasUsed = false
		}
	}
}

func (b *batcher) hasBatchesInFlight() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.inFlight) > 0
}

// take returns the request of the next batch, which is in flight from then on; nil if none can be sent now.
func (b *batcher) take() *synodpb.ReadStreamRequest {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.waiting) == 0 || len(b.inFlight) == batchesInFlight {
		return nil
	}
	batch := b.waiting[0]
	b.waiting = slices.Delete(b.waiting, 0, 1)
	b.lastID++
	b.inFlight[b.lastID] = batch
	timeout := max(time.Until(batch.deadline).Milliseconds(), 1)
	consistency := b.client.wire(b.consistency)
	return &synodpb.ReadStreamRequest{RequestId: b.lastID, Consistency: consistency, Reads: batch.reads, TimeoutMs: uint32(timeout)}
}

// receive reads the responses of one stream, and returns why it has ended.
func (b *batcher) receive(stream grpc.ClientStream) *Error {
	for {
		var response pageBatch
		if err := stream.RecvMsg(&response); err == io.EOF {
			return local(ErrTransport, "the member ended the stream")
		} else if err != nil {
			return failed(err)
		}
		b.mu.Lock()
		batch := b.inFlight[response.RequestId]
		delete(b.inFlight, response.RequestId)
		b.signal()
		b.mu.Unlock()
		if batch == nil {
			continue
		}
		batch.pages = response.pages
		if response.Failure != nil {
			batch.err = fromFailure(response.Failure)
		}
		close(batch.done)
	}
}
