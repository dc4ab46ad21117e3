package synod

import (
	"cmp"
	"context"
	"io"
	"iter"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"synod.dev/sdk/go/synodpb"
)

// streamTimeout ends a stream without messages: a member sends a heartbeat every 10 s.
const streamTimeout = 30 * time.Second

// Start says where a subscription or a read starts. The zero value is invalid.
type Start struct {
	kind     startKind
	index    uint64
	consumer string
	time     time.Time
}

type startKind uint8

const (
	fromIndex startKind = iota + 1
	fromFirst
	fromNow
	fromConsumer
	fromTime
)

// FromIndex starts at an index, from 1.
func FromIndex(index uint64) Start { return Start{kind: fromIndex, index: index} }

// FromFirst starts at the first retained entry.
func FromFirst() Start { return Start{kind: fromFirst} }

// FromNow starts a subscription after every entry that was acknowledged before [Client.Subscribe] was called.
func FromNow() Start { return Start{kind: fromNow} }

// FromConsumer starts a subscription after the position of a registered consumer.
func FromConsumer(name string) Start { return Start{kind: fromConsumer, consumer: name} }

// FromTime starts a subscription at the first entry of that time or later, even if it is still to come.
func FromTime(at time.Time) Start { return Start{kind: fromTime, time: at} }

func (s Start) validate() *Error {
	switch {
	case s.kind == 0:
		return invalid("start is the zero value: use FromFirst, FromIndex or another Start")
	case s.kind == fromIndex && s.index == 0:
		return invalid("the index of FromIndex must be at least 1: FromFirst starts at the first retained entry")
	case s.kind == fromTime && s.time.Unix() < 0:
		return invalid("the time of FromTime must not be before 1970, as %v is", s.time)
	}
	return validText("the name of FromConsumer", s.consumer)
}

func (s Start) request() *synodpb.SubscribeRequest {
	request := &synodpb.SubscribeRequest{}
	switch s.kind {
	case fromIndex:
		request.Start = &synodpb.SubscribeRequest_From{From: s.index}
	case fromFirst:
		request.Start = &synodpb.SubscribeRequest_FirstRetained{FirstRetained: &synodpb.FirstRetained{}}
	case fromNow:
		request.Start = &synodpb.SubscribeRequest_Now{Now: &synodpb.Now{}}
	case fromConsumer:
		request.Start = &synodpb.SubscribeRequest_Consumer{Consumer: s.consumer}
	case fromTime:
		request.Start = &synodpb.SubscribeRequest_Time{Time: timestamppb.New(s.time)}
	}
	return request
}

// SubscribeOption changes what a subscription delivers, or how it ends. A [Query] is one.
type SubscribeOption interface{ subscribe(*subscribeOptions) }

type subscribeOption func(*subscribeOptions)

func (o subscribeOption) subscribe(s *subscribeOptions) { o(s) }

func (q Query) subscribe(s *subscribeOptions) { s.queries = append(s.queries, q) }

type subscribeOptions struct {
	mode        Mode
	until       *uint64
	untilTail   bool
	giveUpAfter *time.Duration
	queries     []Query
	// filter is the query as a request has it; nil if there is none.
	filter *synodpb.Query
}

// UntilIndex ends the subscription with the entry at an index.
func UntilIndex(index uint64) SubscribeOption {
	return subscribeOption(func(o *subscribeOptions) { o.until = &index })
}

// UntilTail ends the subscription with the last entry that was acknowledged before [Client.Subscribe] was called.
func UntilTail() SubscribeOption {
	return subscribeOption(func(o *subscribeOptions) { o.untilTail = true })
}

// GiveUpAfter fails the subscription if it cannot reconnect for so long, which must be more than 0. Without it there is
// no limit.
func GiveUpAfter(span time.Duration) SubscribeOption {
	return subscribeOption(func(o *subscribeOptions) { o.giveUpAfter = &span })
}

func (o *subscribeOptions) apply(options []SubscribeOption) (err *Error) {
	for at, option := range options {
		if option == nil {
			return invalid("options[%d] is nil", at)
		}
		option.subscribe(o)
	}
	if o.until != nil && o.untilTail {
		return invalid("UntilIndex and UntilTail exclude each other")
	}
	if o.giveUpAfter != nil && *o.giveUpAfter <= 0 {
		return invalid("GiveUpAfter must be more than 0, not %v", *o.giveUpAfter)
	}
	o.filter, err = encodeFilter(o.queries)
	return err
}

// Subscription delivers the entries from a fixed start, then new ones as they are appended. It resumes after a
// disconnect, and skips or repeats no entry. It is safe for concurrent use. Close it.
type Subscription struct {
	client *Client
	cancel context.CancelFunc
	// entries has no buffer, so an entry is either with a caller or still here.
	entries  chan delivery
	accepted chan struct{}
	caughtUp atomic.Bool
	through  atomic.Uint64
	// failure is why the last attempt failed.
	failure atomic.Pointer[Error]
	// done is closed when err is set.
	done chan struct{}
	err  error

	// Only the subscription's goroutine uses these. start says where to resume.
	start   Start
	options subscribeOptions
	delays  backoff
	lostAt  time.Time
	// notBefore is the time of FromTime once start is an index. Earlier entries are dropped.
	notBefore time.Time
	// held is the last entry received, until it is known whether it ends the backlog.
	held *Entry
}

// delivery is an entry, and whether the subscription has caught up with it.
type delivery struct {
	entry    Entry
	caughtUp bool
}

// Subscribe returns once the member has accepted the subscription; its start and its end are then fixed. The context
// bounds only this call.
func (c *Client) Subscribe(ctx context.Context, start Start, options ...SubscribeOption) (*Subscription, error) {
	s := &Subscription{
		client: c, entries: make(chan delivery), accepted: make(chan struct{}), done: make(chan struct{}),
		start: start, delays: newBackoff(),
	}
	if err := cmp.Or(validContext(ctx), start.validate(), s.options.apply(options)); err != nil {
		return nil, err
	}
	ctx, cancel := c.bounded(ctx)
	defer cancel()
	if s.options.untilTail {
		// As an index, the end stays the same after a reconnect.
		tail, err := c.Tail(ctx, Linearizable)
		if err != nil {
			return nil, err
		}
		s.options.until = &tail
	}
	life, stop := linked(context.WithoutCancel(ctx), c.ctx)
	s.cancel = stop
	if !c.spawn(func() { s.run(life) }) {
		stop()
		return nil, closed()
	}
	select {
	case <-s.accepted:
	case <-s.done:
		if !isDone(s.accepted) {
			return nil, s.err
		}
	case <-ctx.Done():
		failure := s.failure.Load()
		_ = s.Close()
		if failure != nil && ctx.Err() == context.DeadlineExceeded {
			return nil, failure.because(ctx.Err())
		}
		return nil, interrupted(ctx)
	}
	return s, nil
}

// Next returns the next entry, or [io.EOF] at the subscription's end and after Close. It waits until the context ends;
// the client's timeout does not apply. Such an error loses no entry, and Next can be called again. Any other error is
// final, and is returned by every later call.
func (s *Subscription) Next(ctx context.Context) (Entry, error) {
	if ctx == nil {
		return Entry{}, nilArgument("ctx")
	}
	if ctx.Err() != nil && !isDone(s.done) {
		return Entry{}, interrupted(ctx)
	}
	select {
	case next := <-s.entries:
		if next.caughtUp {
			s.caughtUp.Store(true)
		}
		raise(&s.through, next.entry.Index)
		return next.entry, nil
	case <-s.done:
		return Entry{}, s.err
	case <-ctx.Done():
		if isDone(s.done) {
			return Entry{}, s.err
		}
		return Entry{}, interrupted(ctx)
	}
}

// All iterates over [Subscription.Next] until the end. An error is the last element. Leaving the loop does not close the
// subscription.
func (s *Subscription) All(ctx context.Context) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		for {
			entry, err := s.Next(ctx)
			if err == io.EOF || !yield(entry, err) || err != nil {
				return
			}
		}
	}
}

// CaughtUp reports whether the subscription has delivered what the log had at its start. It is true as soon as Next
// has returned the last of those entries, unless the connection broke right after that one.
func (s *Subscription) CaughtUp() bool { return s.caughtUp.Load() }

// Through returns the index up to which every matching entry has been returned; 0 until that is known. With a [Query] it
// also advances over entries that do not match, while you wait for the next one. Advance a consumer to it, or resume after
// it.
func (s *Subscription) Through() uint64 { return s.through.Load() }

// updateThrough publishes how far the entries have been delivered.
func (s *Subscription) updateThrough() {
	next := max(s.start.index, 1)
	if s.held != nil {
		next = s.held.Index
	}
	if until := s.options.until; until != nil && next > *until {
		raise(&s.through, *until)
	} else {
		raise(&s.through, next-1)
	}
}

// Close ends the subscription. It always returns nil.
func (s *Subscription) Close() error {
	s.cancel()
	<-s.done
	return nil
}

func (s *Subscription) run(ctx context.Context) {
	defer close(s.done)
	defer s.cancel()
	for {
		failure := s.receive(ctx)
		switch {
		case s.client.ctx.Err() != nil && failure != nil:
			s.err = closed()
		case ctx.Err() != nil && failure != nil:
			s.err = io.EOF
		case failure == nil:
			s.caughtUp.Store(s.caughtUp.Load() || s.options.untilTail)
			s.accept()
			s.err = io.EOF
		case !s.reconnects(failure):
			s.err = failure
		default:
			s.failure.Store(failure)
			sleep(ctx, s.delays.after(failure.RetryAfter))
			continue
		}
		return
	}
}

func (s *Subscription) accept() {
	if !isDone(s.accepted) {
		close(s.accepted)
	}
}

func (s *Subscription) reconnects(failure *Error) bool {
	if !isDone(s.accepted) {
		return failure.retryable()
	}
	if s.lostAt.IsZero() {
		s.lostAt = time.Now()
	}
	if limit := s.options.giveUpAfter; limit != nil && time.Since(s.lostAt) >= *limit {
		return false
	}
	return !failure.final()
}

// receive delivers entries until a stream fails. It returns nil at the subscription's end.
func (s *Subscription) receive(ctx context.Context) *Error {
	request, until := s.start.request(), s.options.until
	if until != nil {
		request.End = &synodpb.SubscribeRequest_Until{Until: *until}
	}
	failure := local(ErrTransport, "the member ended the stream")
	if until != nil {
		failure = nil
	}
	reopen := false
	request.Query, request.RetainedOnly, request.Raw = s.options.filter, s.options.mode.has(RetainedOnly), s.options.mode.has(Raw)
	for message, err := range messages(ctx, s.client.log.Subscribe, request) {
		if err != nil {
			failure = err
			break
		}
		// The member leaves out the entries before a time, so a stream from a time cannot continue from an index.
		reopen = s.start.kind == fromTime && message.GetCaughtUp() != nil
		if err := s.handle(ctx, message); err != nil {
			failure = err
			break
		}
		s.updateThrough()
		if reopen || until != nil && s.start.index > *until {
			failure = nil
			break
		}
	}
	if reopen && failure == nil {
		return s.receive(ctx)
	}
	defer s.updateThrough()
	return cmp.Or(s.release(ctx, failure == nil && s.options.untilTail), failure)
}

// handle delivers the entries of a message. During the backlog it holds back the last one, as the next message comes at
// once and says whether the subscription has caught up with it.
func (s *Subscription) handle(ctx context.Context, message *synodpb.SubscribeResponse) *Error {
	s.delays, s.lostAt = newBackoff(), time.Time{}
	if event := message.GetCaughtUp(); event != nil {
		// If no entry has fixed the start yet, this does.
		if s.start.kind != fromIndex {
			s.notBefore, s.start = s.start.time, FromIndex(event.GetLastIndex()+1)
		}
		if err := s.release(ctx, true); err != nil {
			return err
		}
		s.caughtUp.Store(true)
	}
	s.accept()
	allowsGaps := s.options.filter != nil || !s.options.mode.has(Raw)
	for _, wire := range message.GetEntries() {
		index, due := wire.GetIndex(), s.start.index
		if s.start.kind == fromIndex && index != due && !(allowsGaps && index > due) {
			return outOfOrder(index, due)
		}
		if err := s.release(ctx, false); err != nil {
			return err
		}
		s.client.NotBefore(index)
		s.start = FromIndex(index + 1)
		if entry := entryOf(wire); !entry.Time.Before(s.notBefore) {
			s.held = &entry
		}
	}
	if through := message.GetThrough(); allowsGaps && through >= max(s.start.index, 1) {
		if s.start.kind == fromTime {
			s.notBefore = s.start.time
		}
		s.start = FromIndex(through + 1)
	}
	if s.caughtUp.Load() {
		return s.release(ctx, false)
	}
	return nil
}

// release delivers the entry that is held back, if there is one.
func (s *Subscription) release(ctx context.Context, caughtUp bool) *Error {
	if s.held == nil {
		return nil
	}
	s.updateThrough()
	select {
	case s.entries <- delivery{entry: *s.held, caughtUp: caughtUp}:
		s.held = nil
		return nil
	case <-ctx.Done():
		return interrupted(ctx)
	}
}

// messages iterates over a server stream. It fails if the member sends nothing for too long.
func messages[Q, A any](
	ctx context.Context, rpc func(context.Context, Q, ...grpc.CallOption) (grpc.ServerStreamingClient[A], error), request Q,
) iter.Seq2[*A, *Error] {
	return func(yield func(*A, *Error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		timeout := time.AfterFunc(attemptTimeout, cancel)
		defer timeout.Stop()
		stream, err := rpc(ctx, request)
		for err == nil {
			var message *A
			if message, err = stream.Recv(); err == nil {
				timeout.Stop()
				if !yield(message, nil) {
					return
				}
				timeout.Reset(streamTimeout)
			}
		}
		if err != io.EOF {
			yield(nil, failed(err))
		}
	}
}

func isDone(done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	default:
		return false
	}
}
