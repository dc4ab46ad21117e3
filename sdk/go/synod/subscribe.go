package synod

import (
	"cmp"
	"context"
	"io"
	"iter"
	"slices"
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
	count    uint64
	time     time.Time
}

type startKind uint8

const (
	fromIndex startKind = iota + 1
	fromFirst
	fromNow
	fromConsumer
	fromTime
	fromLast
)

// FromIndex starts at an index, from 1. After 1, a subscription fails with [ErrCompacted] if a later match or tombstone
// may have been removed.
func FromIndex(index uint64) Start { return Start{kind: fromIndex, index: index} }

// FromFirst starts at the first retained entry.
func FromFirst() Start { return Start{kind: fromFirst} }

// FromNow starts a subscription after every entry that was acknowledged before [Client.Subscribe] was called.
func FromNow() Start { return Start{kind: fromNow} }

// FromConsumer starts a subscription after the position of a registered consumer.
func FromConsumer(name string) Start { return Start{kind: fromConsumer, consumer: name} }

// FromTime starts a subscription at the first entry of that time or later, even if it is still to come.
func FromTime(at time.Time) Start { return Start{kind: fromTime, time: at} }

// FromLast starts a subscription with the last count matches, at least 1, or with all if there are fewer.
// With a query, tombstones and expired entries do not count.
func FromLast(count uint64) Start { return Start{kind: fromLast, count: count} }

func (s Start) validate() *Error {
	switch {
	case s.kind == 0:
		return invalid("start is the zero value: use FromFirst, FromIndex or another Start")
	case s.kind == fromIndex && s.index == 0:
		return invalid("the index of FromIndex must be at least 1: FromFirst starts at the first retained entry")
	case s.kind == fromLast && s.count == 0:
		return invalid("the count of FromLast must be at least 1: use FromNow for none")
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
	needsLeader bool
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

// RequireLeader treats a member that is cut off from the leader as disconnected: see [Subscription.Stale] and
// [GiveUpAfter]. Otherwise such a member looks like a log without new entries.
func RequireLeader() SubscribeOption {
	return subscribeOption(func(o *subscribeOptions) { o.needsLeader = true })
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

func (o *subscribeOptions) request(start Start, position, consumer string) *synodpb.SubscribeRequest {
	request := start.request()
	request.Position, request.Consumer = position, consumer
	request.Query, request.RetainedOnly, request.RequireLeader = o.filter, o.mode.has(RetainedOnly), o.needsLeader
	request.Mode = o.mode.wire(false)
	if o.until != nil {
		request.End = &synodpb.SubscribeRequest_Until{Until: *o.until}
	}
	return request
}

// Subscription delivers the entries from a fixed start, then new ones as they are appended. It resumes after a
// disconnect, and skips or repeats no entry. It is safe for concurrent use. Close it.
type Subscription struct {
	client *Client
	cancel context.CancelFunc
	// offered holds the entries that callers may take. A caller takes the first, and puts the others back or signals
	// drained. So goroutines switch once for a page.
	offered  chan delivery
	drained  chan struct{}
	accepted chan struct{}
	caughtUp atomic.Bool
	stale    atomic.Bool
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
	// position tells the member which removals had preceded the subscription.
	position string
	// consumer is that of FromConsumer. It identifies the reader after a reconnect too.
	consumer string
	// notBefore is the time of FromTime once start is an index. Earlier entries are dropped.
	notBefore time.Time
	// held are the entries that were received and not returned. The last stays until it is known whether it ends the backlog.
	held []Entry
}

// delivery is at least one entry, and whether the subscription has caught up with the last.
type delivery struct {
	entries  []Entry
	caughtUp bool
}

// Subscribe returns once the member has accepted the subscription; its start and its end are then fixed. The context
// bounds only this call.
func (c *Client) Subscribe(ctx context.Context, start Start, options ...SubscribeOption) (*Subscription, error) {
	s := &Subscription{
		client: c, offered: make(chan delivery, 1), drained: make(chan struct{}, 1),
		accepted: make(chan struct{}), done: make(chan struct{}), start: start, consumer: start.consumer, delays: newBackoff(),
	}
	if err := cmp.Or(validContext(ctx), start.validate(), s.options.apply(options)); err != nil {
		return nil, err
	}
	ctx, cancel := c.bounded(ctx)
	defer cancel()
	if start.kind == fromLast {
		if err := s.startWithLast(ctx, start.count); err != nil {
			return nil, err
		}
	}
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

// startWithLast sets the start to the index at which the last count matches begin.
func (s *Subscription) startWithLast(ctx context.Context, count uint64) error {
	// The tail comes first, so that an entry that is appended meanwhile is not skipped.
	tail, err := retry(ctx, s.client, s.client.log.Tail, &synodpb.TailRequest{})
	if err != nil {
		return err
	}
	// In the subscription's mode, the read ends where the subscription may begin.
	set := readOptions{mode: s.options.mode, filter: s.options.filter}
	set.state = len(set.filter.GetItems()) > 0 && !set.mode.has(Raw)
	oldest, err := s.client.startOfLast(ctx, set, 0, count)
	s.start, s.position = FromIndex(cmp.Or(oldest, tail.GetLastIndex()+1)), tail.GetPosition()
	return err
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
	case next := <-s.offered:
		return s.takeFirst(next), nil
	default:
		// A select with several channels costs more than decoding an entry.
	}
	select {
	case next := <-s.offered:
		return s.takeFirst(next), nil
	case <-s.done:
		return Entry{}, s.err
	case <-ctx.Done():
		if isDone(s.done) {
			return Entry{}, s.err
		}
		return Entry{}, interrupted(ctx)
	}
}

func (s *Subscription) takeFirst(next delivery) Entry {
	entry := next.entries[0]
	raise(&s.through, entry.Index)
	if next.entries = next.entries[1:]; len(next.entries) > 0 {
		s.offered <- next
		return entry
	}
	if next.caughtUp {
		s.caughtUp.Store(true)
	}
	s.drained <- struct{}{}
	return entry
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

// Stale reports whether the subscription is disconnected and trying to resume.
func (s *Subscription) Stale() bool { return s.stale.Load() }

// Through returns the index up to which every matching entry has been returned; 0 until that is known. With a [Query] it
// also advances over entries that do not match, while you wait for the next one. Advance a consumer to it, or resume after
// it.
func (s *Subscription) Through() uint64 { return s.through.Load() }

// updateThrough publishes how far the entries have been delivered.
func (s *Subscription) updateThrough() {
	next := max(s.start.index, 1)
	if len(s.held) > 0 {
		next = s.held[0].Index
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
			s.stale.Store(true)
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

func (c *Client) openSubscription(
	ctx context.Context, request *synodpb.SubscribeRequest, _ ...grpc.CallOption,
) (grpc.ServerStreamingClient[subscribePage], error) {
	stream, err := c.log.Subscribe(ctx, request, withEntryCodec)
	return &grpc.GenericClientStream[synodpb.SubscribeRequest, subscribePage]{ClientStream: stream}, err
}

// receive delivers entries until a stream fails. It returns nil at the subscription's end.
func (s *Subscription) receive(ctx context.Context) *Error {
	request, until := s.options.request(s.start, s.position, s.consumer), s.options.until
	failure := local(ErrTransport, "the member ended the stream")
	if request.End != nil {
		failure = nil
	}
	reopen := false
	for message, err := range messages(ctx, s.client.openSubscription, request) {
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
	return cmp.Or(s.release(ctx, len(s.held), failure == nil && s.options.untilTail), failure)
}

// handle delivers the entries of a message. During the backlog it holds back the last one, as the next message comes at
// once and says whether the subscription has caught up with it.
func (s *Subscription) handle(ctx context.Context, message *subscribePage) *Error {
	s.delays, s.lostAt = newBackoff(), time.Time{}
	s.stale.Store(false)
	s.position = message.GetPosition()
	if event := message.GetCaughtUp(); event != nil {
		// If no entry has fixed the start yet, this does.
		if s.start.kind != fromIndex {
			s.notBefore, s.start = s.start.time, FromIndex(event.GetLastIndex()+1)
		}
		if err := s.release(ctx, len(s.held), true); err != nil {
			return err
		}
		s.caughtUp.Store(true)
	}
	s.accept()
	allowsGaps := s.options.filter != nil || !s.options.mode.has(Raw)
	if err := s.hold(ctx, message.entries, allowsGaps); err != nil {
		return err
	}
	if through := message.GetThrough(); allowsGaps && through >= max(s.start.index, 1) {
		if s.start.kind == fromTime {
			s.notBefore = s.start.time
		}
		s.start = FromIndex(through + 1)
	}
	if s.caughtUp.Load() {
		return s.release(ctx, len(s.held), false)
	}
	return s.release(ctx, len(s.held)-1, false)
}

// hold delivers what is held, and then holds these entries, as far as they are in order.
func (s *Subscription) hold(ctx context.Context, entries []Entry, allowsGaps bool) (err *Error) {
	if len(entries) == 0 {
		return nil
	}
	if err := s.release(ctx, len(s.held), false); err != nil {
		return err
	}
	for at := range entries {
		index, due := entries[at].Index, s.start.index
		if s.start.kind == fromIndex && index != due && !(allowsGaps && index > due) {
			entries, err = entries[:at], outOfOrder(index, due)
			break
		}
		s.start = FromIndex(index + 1)
	}
	if len(entries) > 0 {
		s.client.NotBefore(entries[len(entries)-1].Index)
	}
	if s.held = entries; !s.notBefore.IsZero() {
		s.held = slices.DeleteFunc(entries, func(entry Entry) bool { return entry.Time.Before(s.notBefore) })
	}
	return err
}

// release delivers the first count entries that are held, and waits until callers have taken them.
func (s *Subscription) release(ctx context.Context, count int, caughtUp bool) (err *Error) {
	if count <= 0 {
		return nil
	}
	s.updateThrough()
	s.offered <- delivery{entries: s.held[:count], caughtUp: caughtUp}
	select {
	case <-s.drained:
	case <-ctx.Done():
		select {
		case <-s.drained:
		case left := <-s.offered:
			count, err = count-len(left.entries), interrupted(ctx)
		}
	}
	if s.held = s.held[count:]; len(s.held) == 0 {
		// An idle subscription keeps no page in memory.
		s.held = nil
	}
	return err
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
