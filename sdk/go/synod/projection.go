package synod

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"time"

	"synod.dev/sdk/go/synodpb"
)

const (
	// A batch with projectionBatch entries takes no further message.
	projectionBatch = 500
	// projectionLinger is how long a batch waits for more messages after its first.
	projectionLinger = 10 * time.Millisecond
	// projectionRetryDelay is the pause between two attempts.
	projectionRetryDelay = 500 * time.Millisecond
	// projectionReleaseTimeout bounds the release of the lock, which otherwise expires.
	projectionReleaseTimeout = 5 * time.Second
	// projectionHandlerTimeout is the default of [Projection.HandlerTimeout].
	projectionHandlerTimeout = time.Minute
)

// Batch is what a read model stores in one transaction.
type Batch struct {
	// Entries are the matches and tombstones of whole appends. There are none if only the position has moved.
	Entries []Entry
	// Previous is the position that the read model must have, and Position the one to store in its place.
	Previous, Position string
	// Through is the index up to which the read model then has every match.
	Through uint64
}

// Projection describes a read model for [Client.Project].
type Projection struct {
	Query Query
	// Consumer, if set, is registered and advanced, so that the log keeps entries until Apply has them. The projection first
	// waits for the lock of this name, so any number of processes can run it, and one writes. A remote client then needs
	// the permissions "consume" and "lock".
	Consumer string
	// Position returns the stored position; empty if there is none.
	Position func() (string, error)
	// Apply stores the entries and the position of a batch in one transaction if the stored position is batch.Previous,
	// and returns whether it was.
	Apply func(batch Batch) (bool, error)
	// Redact removes what the model has copied from entries that an erasure has redacted since. It may get an entry twice,
	// or one that the model never had. If it is nil, the projection stops at a redaction.
	Redact func(entries []Entry) error
	// Reset, if set, deletes the data and the position in one transaction if the position is previous, and returns whether
	// it was. It is called only if the model has missed a removal or entries of a wider query, and the log can rebuild it.
	Reset func(previous string) (bool, error)
	// HandlerTimeout is how long a call of these functions may keep the lock; a minute if it is zero. After that the lock is
	// released, so that another process can take over. The projection continues when the call has returned.
	HandlerTimeout time.Duration
}

// Project keeps a read model up to date until the context ends, or to an end such as [UntilTail]. Once it has started, it
// waits out outages. It returns the errors of the projection's functions, [ErrOtherLog] after a restore, and [ErrCompacted]
// if the model cannot be brought up to date.
func (c *Client) Project(ctx context.Context, projection Projection, options ...SubscribeOption) error {
	p := &projector{Projection: projection, client: c, consumer: c.Consumer(projection.Consumer)}
	p.options.queries = []Query{projection.Query}
	switch err := cmp.Or(validContext(ctx), p.options.apply(options)); {
	case err != nil:
		return err
	case projection.Position == nil || projection.Apply == nil:
		return nilArgument("Position or Apply")
	case projection.HandlerTimeout < 0:
		return invalid("HandlerTimeout must not be negative")
	case p.options.mode.has(Raw) || p.options.giveUpAfter != nil:
		return invalid("Project takes neither Raw nor GiveUpAfter")
	}
	// A wrong address fails here.
	if _, err := c.LogID(ctx); err != nil {
		return err
	}
	ctx, unlink := linked(ctx, c.ctx)
	defer unlink()
	for {
		err := p.attempt(ctx)
		if own, ok := err.(modelError); ok {
			return own.error
		}
		switch {
		case err == io.EOF:
			return nil
		case ctx.Err() != nil:
			return interrupted(ctx)
		case err != nil && failed(err).final():
			return err
		case err != nil:
			slog.Warn("synod: the projection waits for the log", "error", err)
		}
		if !sleep(ctx, projectionRetryDelay) {
			<-ctx.Done()
			return interrupted(ctx)
		}
	}
}

// modelError marks an error of the application, which causes neither a retry nor a reset.
type modelError struct{ error }

func fromModel(err error) error {
	if err == nil {
		return nil
	}
	return modelError{err}
}

// projector is one call of Project. Whatever interrupts it, it takes the lock again and continues at the stored position.
type projector struct {
	Projection
	client   *Client
	consumer *Consumer
	options  subscribeOptions
	// stored is the position of the read model, and recorded the index of its consumer.
	stored   string
	recorded uint64
	// release passes on the lock of this attempt, if there is one.
	release func()
}

// watch releases the lock if a call of the read model takes too long. Call the result when that has returned.
func (p *projector) watch() func() bool {
	release := p.release
	return time.AfterFunc(cmp.Or(p.HandlerTimeout, projectionHandlerTimeout), func() {
		slog.Error("synod: the read model has not returned within HandlerTimeout, so another process may take over")
		release()
	}).Stop
}

// attempt holds the lock once. It returns [io.EOF] at the projection's end, and nil if another attempt must follow.
func (p *projector) attempt(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	p.release = func() {}
	if p.Consumer != "" {
		lock, err := p.client.Lock(p.Consumer).Acquire(ctx)
		if err != nil {
			return err
		}
		context.AfterFunc(lock.Context(), cancel)
		p.release = func() {
			cancel()
			release, stop := context.WithTimeout(context.WithoutCancel(ctx), projectionReleaseTimeout)
			defer stop()
			_ = lock.Release(release)
		}
		defer p.release()
	}
	err := p.follow(ctx)
	if failure, ok := err.(*Error); !ok || p.Reset == nil || !canReload(failure) {
		return err
	}
	slog.Warn("synod: the read model is out of date, and is rebuilt", "error", err)
	// From now on the log keeps what the rebuild needs.
	if err := p.register(ctx, true); err != nil {
		return err
	}
	defer p.watch()()
	_, err = p.Reset(p.stored)
	return fromModel(err)
}

func (p *projector) follow(ctx context.Context) (err error) {
	// Only now: the previous holder of the lock has moved the position.
	returned := p.watch()
	p.stored, err = p.Position()
	returned()
	if err != nil || ctx.Err() != nil {
		return fromModel(err)
	}
	if err := p.register(ctx, p.stored == ""); err != nil {
		return err
	}
	incoming := &messageMerger{messages: make(chan *subscribePage)}
	go incoming.receive(ctx, p.client, p.request())
	for {
		message := incoming.next()
		if ctx.Err() != nil {
			return nil
		}
		if message == nil {
			return incoming.err
		}
		if isStored, err := p.store(message); err != nil {
			return fromModel(err)
		} else if !isStored {
			slog.Warn("synod: another writer has moved the position of the read model")
			return nil
		}
		if ctx.Err() != nil {
			// The lock may be lost, and its next holder may have moved the consumer back for a rebuild.
			return nil
		}
		if err := p.advance(ctx, message.GetThrough()); err != nil {
			return err
		}
	}
}

func (p *projector) request() *synodpb.SubscribeRequest {
	request := p.options.request(FromIndex(1), p.stored, p.Consumer)
	request.Mode = synodpb.ReadMode_READ_MODE_CHANGES
	if p.options.untilTail {
		// Only the member knows whether the redactions of an erasure are still to come.
		request.End = &synodpb.SubscribeRequest_Tail{Tail: &synodpb.AtTail{}}
	}
	return request
}

// store returns false if another writer came first.
func (p *projector) store(message *subscribePage) (bool, error) {
	defer p.watch()()
	p.client.NotBefore(message.GetThrough())
	var redacted []Entry
	for _, entry := range message.GetRedacted() {
		redacted = append(redacted, entryOf(entry))
	}
	if len(redacted) > 0 {
		if p.Redact == nil {
			return false, local(ErrCompacted, "an erasure has redacted entries that the read model may have: set Projection.Redact")
		}
		if err := p.Redact(redacted); err != nil {
			return false, err
		}
	}
	if message.GetPosition() == p.stored {
		return true, nil
	}
	batch := Batch{Entries: message.entries, Previous: p.stored, Position: message.GetPosition(), Through: message.GetThrough()}
	p.stored = batch.Position
	return p.Apply(batch)
}

func (p *projector) register(ctx context.Context, fromStart bool) error {
	if p.Consumer == "" {
		return nil
	}
	registered, err := p.consumer.Register(ctx)
	p.recorded = registered.Index
	if err == nil && fromStart && !registered.Created {
		return p.seek(ctx, 0)
	}
	return err
}

func (p *projector) advance(ctx context.Context, index uint64) (err error) {
	if p.Consumer == "" || index <= p.recorded {
		return nil
	}
	if p.recorded, err = p.consumer.Advance(ctx, index); errors.Is(err, ErrCompacted) {
		// A removal has passed the consumer. The subscription would have failed if that concerned its query.
		return p.seek(ctx, index)
	}
	return err
}

// seek moves the consumer to an index, or as close to it as the log allows.
func (p *projector) seek(ctx context.Context, index uint64) (err error) {
	p.recorded, err = p.consumer.Seek(ctx, index)
	if errors.Is(err, ErrCompacted) && failed(err).FirstIndex > index+1 {
		return p.seek(ctx, failed(err).FirstIndex-1)
	}
	return err
}

// messageMerger has the messages of one subscription. Each ends where an append ends, so they are merged but never split.
type messageMerger struct {
	messages chan *subscribePage
	// err says why messages was closed: [io.EOF] at the requested end.
	err     error
	pending *subscribePage
}

func (m *messageMerger) receive(ctx context.Context, client *Client, request *synodpb.SubscribeRequest) {
	defer close(m.messages)
	if m.err = io.EOF; request.End == nil {
		m.err = local(ErrTransport, "the member ended the stream")
	}
	for message, err := range messages(ctx, client.openSubscription, request) {
		if err != nil {
			m.err = err
			return
		}
		select {
		case m.messages <- message:
		case <-ctx.Done():
			m.err = interrupted(ctx)
			return
		}
	}
}

// next returns the messages that have arrived, as one; nil after the last.
func (m *messageMerger) next() *subscribePage {
	merged := m.pending
	if m.pending = nil; merged == nil {
		merged = <-m.messages
	}
	for linger := time.After(projectionLinger); merged != nil && len(merged.entries) < projectionBatch; {
		select {
		case <-linger:
			return merged
		case message := <-m.messages:
			// A message may redact entries of this batch, which must be stored first.
			if message == nil || len(message.GetRedacted()) > 0 {
				m.pending = message
				return merged
			}
			merged.entries = append(merged.entries, message.entries...)
			merged.Position, merged.Through = message.GetPosition(), message.GetThrough()
		}
	}
	return merged
}
