package synod

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"

	"synod.dev/sdk/go/synodpb"
)

// responseGrace is the longest time that is reserved for the response to an append's last attempt.
const responseGrace = time.Second

// NewEntry is an entry to append.
type NewEntry struct {
	Payload []byte
	// Headers are stored with the payload: at most 32, a name of 1 to 64 visible ASCII characters, a value of at most
	// 1 KiB.
	Headers map[string]string
	// Type says what happened, such as "withdrawn": at most 255 bytes.
	Type string
	// Tags are the streams that the entry belongs to, such as "account:17": at most 64, each 1 to 255 bytes.
	Tags []string
	// Tombstone makes the entry delete its stream: see [Stream.Delete]. It has one tag and nothing else then.
	Tombstone Tombstone
	// Delay (up to 100 years) or DueTime (1970 to 2199) says when queues may deliver the entry. Readers see it at once.
	Delay   time.Duration
	DueTime time.Time
}

// Appended has the indexes of appended entries.
type Appended struct {
	// FirstIndex and LastIndex are those of the first and the last entry.
	FirstIndex, LastIndex uint64
	// Duplicate: an earlier attempt had already appended the entries.
	Duplicate bool
}

// AppendOption changes how entries are appended.
type AppendOption func(*appendOptions)

type appendOptions struct {
	fence      *uint64
	key        *string
	mintedAt   *uint64
	headers    map[string]string
	eventType  string
	tags       []string
	conditions []Condition
	// further are those of WithConditions.
	further []Condition
	// stream is the tag of the Stream that appends, and version its expected version.
	stream        *string
	version       *uint64
	jobs          []Job
	hasAck        bool
	leases        []Job
	hasLease      bool
	delay         time.Duration
	dueTime       *time.Time
	locks         []*HeldLock
	cancellations []*synodpb.Cancellation
	// table is the name of the Table that puts a row.
	table string
	// position is that of the cached entries on which Decide has decided.
	position string
}

// WithType gives a type to every entry of the append that has none.
func WithType(eventType string) AppendOption {
	return func(a *appendOptions) { a.eventType = eventType }
}

// WithTags adds tags to every entry of the append.
func WithTags(tags ...string) AppendOption {
	tags = slices.Clone(tags)
	return func(a *appendOptions) { a.tags = append(a.tags, tags...) }
}

// WithConditions appends only if all of these hold, such as the versions of several streams. Together with that of
// [WithCondition] or [WithExpectedVersion], there are at most 16.
func WithConditions(conditions ...Condition) AppendOption {
	return func(a *appendOptions) { a.further = append(a.further, conditions...) }
}

// WithCondition appends only if the condition holds. Otherwise the append fails with [ErrConditionFailed], and the error's
// Conflict is the index of a matching entry.
func WithCondition(condition Condition) AppendOption {
	return func(a *appendOptions) { a.conditions = append(a.conditions, condition) }
}

// WithAck acknowledges 1 to 1,000 jobs of one queue together with the append: both happen, or neither. The append fails
// with [ErrLeaseLost] unless every receipt is valid.
func WithAck(jobs ...Job) AppendOption {
	jobs = slices.Clone(jobs)
	return func(a *appendOptions) { a.jobs, a.hasAck = append(a.jobs, jobs...), true }
}

// WithLease is like [WithAck], but the jobs stay leased: for the progress of a running job. It excludes WithAck.
func WithLease(jobs ...Job) AppendOption {
	jobs = slices.Clone(jobs)
	return func(a *appendOptions) { a.leases, a.hasLease = append(a.leases, jobs...), true }
}

// WithDelay is the Delay of every entry of the append that has neither a delay nor a due time: see [NewEntry].
func WithDelay(delay time.Duration) AppendOption { return func(a *appendOptions) { a.delay = delay } }

// WithDueTime is like [WithDelay], with a time. A time in the past means at once.
func WithDueTime(due time.Time) AppendOption { return func(a *appendOptions) { a.dueTime = &due } }

// WithCancel cancels the jobs of a queue at 1 to 1,000 indexes together with the append: both happen, or neither. Jobs that
// have finished are ignored.
func WithCancel(queue string, indexes ...uint64) AppendOption {
	cancellation := &synodpb.Cancellation{Queue: queue, Indexes: slices.Clone(indexes)}
	return func(a *appendOptions) { a.cancellations = append(a.cancellations, cancellation) }
}

// WithLock appends only while this acquisition holds its lock. Otherwise the append fails with [ErrLeaseLost].
func WithLock(held *HeldLock) AppendOption {
	return func(a *appendOptions) { a.locks = append(a.locks, held) }
}

// WithFence appends only if no later leadership than this fencing epoch has started: for what an application does as the
// leader. See [Client.WatchRole].
func WithFence(epoch uint64) AppendOption { return func(a *appendOptions) { a.fence = &epoch } }

// WithKey names the append by 1 to 64 bytes that no other append has, such as an order's number. A retry with
// the same key, even by another process, appends nothing and returns the same indexes. Appends with a key are in no
// order among each other. The log remembers a key as long as it retains the entries, by default for 10 minutes at
// least; see [WithMintedAt].
func WithKey(key string) AppendOption {
	return func(a *appendOptions) { a.key = &key }
}

// WithMintedAt sets an index that the log had when the key was created; store it with the key. It needs [WithKey]. A retry that
// comes after the log has forgotten the key fails with [ErrForgotten], instead of being appended again.
func WithMintedAt(index uint64) AppendOption {
	return func(a *appendOptions) { a.mintedAt = &index }
}

// WithHeader adds a header to every entry of the append.
func WithHeader(name, value string) AppendOption {
	return func(a *appendOptions) {
		if a.headers == nil {
			a.headers = map[string]string{}
		}
		a.headers[name] = value
	}
}

// Append appends an entry exactly once, or says why not. It retries until shortly before the context's deadline: the last
// tenth of the time, at most 1 s, is reserved for the response.
func (c *Client) Append(ctx context.Context, payload []byte, options ...AppendOption) (Appended, error) {
	return c.AppendMany(ctx, []NewEntry{{Payload: payload}}, options...)
}

// AppendMany appends entries that get consecutive indexes: all of them or none. Together they have at most 1 MiB, and
// there are at most 4,096.
func (c *Client) AppendMany(ctx context.Context, entries []NewEntry, options ...AppendOption) (Appended, error) {
	pending, task := c.begin(ctx, entries, options)
	if task != nil {
		task()
	}
	return pending.Wait()
}

// Submit begins an append and returns at once, so that one goroutine can have many in flight. They are in the log in the
// order of these calls, unless they have keys. The entries are copied. If the context ends, the
// append ends at once, but may have been appended or may still be.
func (c *Client) Submit(ctx context.Context, entries []NewEntry, options ...AppendOption) *Pending {
	pending, task := c.begin(ctx, entries, options)
	if task != nil {
		c.appender.tasks.Go(task)
	}
	return pending
}

// begin validates and queues an append. One with a key has a task, which the caller must run.
func (c *Client) begin(ctx context.Context, entries []NewEntry, options []AppendOption) (pending *Pending, task func()) {
	pending = &Pending{client: c, done: make(chan struct{}), cancel: func() {}}
	var set appendOptions
	misuse := applyOptions(&set, options)
	request, err := set.encode(entries)
	if err = cmp.Or(validContext(ctx), misuse, err); err == nil && ctx.Err() != nil {
		err = interrupted(ctx)
	}
	if err != nil {
		pending.finish(Appended{}, err.with(ErrNotAppended))
		return pending, nil
	}
	pending.expiry = c.deadline(ctx)
	pending.deadline = beforeEnd(pending.expiry)
	for _, job := range set.jobs {
		job.acks.add(pending)
	}
	return pending, c.appender.push(ctx, job{caller: pending, request: request})
}

// beforeEnd is when the member should respond, so that its response arrives before the context ends.
func beforeEnd(end time.Time) time.Time {
	return end.Add(-min(time.Until(end)/10, responseGrace))
}

// Pending is an append that is in flight.
type Pending struct {
	client   *Client
	done     chan struct{}
	once     sync.Once
	appended Appended
	err      error
	cancel   context.CancelFunc
	// deadline is when the member should respond. No attempt is sent later.
	deadline time.Time
	// expiry is the context's deadline, or else when the client's timeout passes.
	expiry time.Time
	// interrupt ends the retries of an append with a key; nil for other appends.
	interrupt context.CancelFunc
	// sequence is its number in the session, 0 while it has none. The appender's lock guards it.
	sequence uint64
	// isRetrieved: Wait has returned the outcome.
	isRetrieved atomic.Bool
}

// Done returns a channel that is closed when the append has ended.
func (p *Pending) Done() <-chan struct{} { return p.done }

// Wait returns the outcome of the append.
func (p *Pending) Wait() (Appended, error) {
	<-p.done
	p.isRetrieved.Store(true)
	return p.appended, p.err
}

// ended reports whether the caller has the outcome.
func (p *Pending) ended() bool {
	return isDone(p.done)
}

func (p *Pending) finish(appended Appended, err error) {
	p.once.Do(func() {
		if err == nil {
			p.client.NotBefore(appended.LastIndex)
		} else if errors.Is(err, ErrConditionFailed) {
			// A sequential read that follows must include the conflict, or the retry would fail again.
			p.client.NotBefore(failed(err).Conflict)
		}
		p.appended, p.err = appended, err
		close(p.done)
		p.cancel()
	})
}

// failureKind is what a failed attempt says about an append.
type failureKind int

const (
	// decided: the log has decided, and this append is not in it.
	decided failureKind = iota
	// reused: the key or number belongs to another append.
	reused
	// forgotten: this attempt appended nothing; the log does not remember whether an earlier one did.
	forgotten
	// ambiguous: this attempt may have appended it.
	ambiguous
	// transient: this attempt appended nothing, and the cause may be gone in a moment.
	transient
	// rejected: this attempt appended nothing, and a retry does not help.
	rejected
)

// classify says what follows from a failed attempt. An append that hasAck carries a job's result, so it waits for as many
// causes as a worker does.
func classify(err *Error, hasAck bool) failureKind {
	switch err.Reason {
	case ErrConditionFailed, ErrCompacted, ErrBeyondTail, ErrLeaseLost:
		if err.Outcome == ErrNotAppended {
			return decided
		}
	case ErrConflict:
		if err.Resource == ResourceKey {
			return reused
		}
	case ErrForgotten:
		return forgotten
	}
	switch {
	case err.code == codes.Unimplemented:
		return rejected
	case err.Outcome != ErrNotAppended:
		return ambiguous
	case err.retryable(), hasAck && !err.final():
		return transient
	}
	return rejected
}

// finalError is the error of an append that is not retried any more.
func finalError(err *Error, maybe bool) *Error {
	if maybe {
		return err.with(ErrOutcomeUnknown)
	}
	if err.Reason == ErrUndecided || err.Reason == ErrForgotten {
		// It is about the opening of the session, or about another append, and would contradict the outcome.
		err = local(ErrNoLeader, "the log did not respond to an earlier request of this client before the deadline")
	}
	return err.with(ErrNotAppended)
}

func noResponse() *Error {
	return local(ErrUndecided, "the call ended before a response came, and whether it was appended is not known")
}

func neverSent() *Error {
	return local(ErrBackpressure, "the call ended before the append could be sent")
}
