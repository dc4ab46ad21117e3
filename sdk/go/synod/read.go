package synod

import (
	"cmp"
	"context"
	"iter"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"synod.dev/sdk/go/synodpb"
)

// Consistency says how fresh a read must be. The zero value is [Linearizable].
type Consistency struct {
	kind consistencyKind
	max  time.Duration
}

type consistencyKind uint8

const (
	linearizable consistencyKind = iota
	sequential
	staleBounded
)

var (
	// Linearizable covers every append that was acknowledged before the call, anywhere.
	Linearizable = Consistency{}
	// Sequential reads what the member has applied, but never less than this client has seen: its own appends, what it
	// has read, and [Client.NotBefore]. It works without a leader.
	Sequential = Consistency{kind: sequential}
)

// StaleBounded covers every append that was acknowledged at least this long before the call. Many such reads share one
// request to the leader.
func StaleBounded(most time.Duration) Consistency { return Consistency{kind: staleBounded, max: most} }

func (c Consistency) validate() *Error {
	if c.max < 0 {
		return invalid("StaleBounded must not be negative, as %v is", c.max)
	}
	return nil
}

func atLeast(index uint64) *synodpb.Consistency {
	return &synodpb.Consistency{Kind: &synodpb.Consistency_Sequential{Sequential: &synodpb.Sequential{AtLeast: index}}}
}

func (c *Client) wire(consistency Consistency) *synodpb.Consistency {
	switch consistency.kind {
	case sequential:
		return atLeast(c.seen.Load())
	case staleBounded:
		bound := &synodpb.StaleBounded{Max: durationpb.New(consistency.max), AtLeast: c.seen.Load()}
		return &synodpb.Consistency{Kind: &synodpb.Consistency_StaleBounded{StaleBounded: bound}}
	}
	return nil
}

// Entry is an entry of the log.
type Entry struct {
	// Index is the entry's position, from 1. Removed entries leave gaps.
	Index uint64
	// Payload is what was appended.
	Payload []byte
	// Time is when the entry was proposed, by the leader's wall clock.
	Time time.Time
	// Headers are the entry's headers, by name.
	Headers map[string]string
	// Type says what happened; it is empty if the entry has no type.
	Type string
	// Tags are the streams that the entry belongs to, sorted.
	Tags []string
	// Grant is the grant that appended the entry; it is empty for a member's own socket.
	Grant string
	// Tombstone is not 0 if the entry ends the stream of its only tag. It has no payload then.
	Tombstone Tombstone
	// Redacted: one of the entry's streams was erased, so it has lost its payload and headers.
	Redacted bool
	// System: the log has appended it for itself. Only raw reads, and queries for its type, return it.
	System bool
	// RedactionMarker: an erasure has redacted earlier entries of the stream in Tags. Only raw reads return it.
	RedactionMarker bool
	// DueTime is when queues may deliver the entry; zero if it has no delay.
	DueTime time.Time
}

// Text returns the payload as a string. It does not check that it is UTF-8.
func (e Entry) Text() string { return string(e.Payload) }

// TagOf returns its tag of a category: "order:17" for "order"; "" if it has none. Of several, it is the first in sorted order.
func (e Entry) TagOf(category string) string {
	for _, tag := range e.Tags {
		if name, _, hasCategory := strings.Cut(tag, ":"); hasCategory && name == category {
			return tag
		}
	}
	return ""
}

// IDOf is like [Entry.TagOf], without the category: "17" for "order".
func (e Entry) IDOf(category string) string {
	return strings.TrimPrefix(e.TagOf(category), category+":")
}

func entryOf(wire *synodpb.Entry) Entry {
	return Entry{
		Index: wire.GetIndex(), Payload: wire.GetPayload(), Headers: wire.GetHeaders(), Type: wire.GetType(), Tags: wire.GetTags(),
		Grant: wire.GetGrant(), Tombstone: Tombstone(wire.GetTombstone()), Redacted: wire.GetRedacted(), System: wire.GetSystem(),
		Time: timeOf(wire.GetTime()), DueTime: timeOf(wire.GetDueTime()), RedactionMarker: wire.GetRedactionMarker(),
	}
}

// timeOf returns the zero time for an unset field.
func timeOf(wire *timestamppb.Timestamp) time.Time {
	if wire == nil {
		return time.Time{}
	}
	return wire.AsTime()
}

// ReadOption changes what [Client.Read] returns. A [Consistency] is one, and so are a [Query], [FromIndex] and
// [FromFirst].
type ReadOption interface{ read(*readOptions) }

type readOption func(*readOptions)

func (o readOption) read(r *readOptions) { o(r) }

func (c Consistency) read(r *readOptions) { r.consistency = c }

func (s Start) read(r *readOptions) { r.start = &s }

func (q Query) read(r *readOptions) { r.queries = append(r.queries, q) }

// Limit ends a read after this many entries.
func Limit(entries uint64) ReadOption { return readOption(func(r *readOptions) { r.limit = entries }) }

// Reverse returns the newest entries first, from [FromIndex] or else from the end of the log.
func Reverse() ReadOption { return readOption(func(r *readOptions) { r.reverse = true }) }

// CurrentState leaves out tombstones and expired entries, as [Client.Load] does. The read then fails with [ErrCompacted] if one of
// its query's streams ends or is redacted between two pages.
func CurrentState() ReadOption { return readOption(func(r *readOptions) { r.state = true }) }

// Mode says how a read or a subscription treats removed entries. It is an option of both.
type Mode uint8

const (
	// RetainedOnly returns the entries that remain, instead of failing with [ErrCompacted] where the default retention has
	// removed some.
	RetainedOnly Mode = 1 << iota
	// Raw returns the entries as they were appended, also those of deleted streams, and fails with [ErrCompacted] if any
	// was removed. A remote client needs the permission "raw".
	Raw
)

func (m Mode) read(r *readOptions) { r.mode |= m }

func (m Mode) subscribe(s *subscribeOptions) { s.mode |= m }

func (m Mode) has(flag Mode) bool { return m&flag != 0 }

// wire returns the mode of a request, which is special if the caller has asked for that.
func (m Mode) wire(isState bool) synodpb.ReadMode {
	switch {
	case m.has(Raw):
		return synodpb.ReadMode_READ_MODE_RAW
	case isState:
		return synodpb.ReadMode_READ_MODE_STATE
	}
	return synodpb.ReadMode_READ_MODE_EVENTS
}

type readOptions struct {
	mode        Mode
	start       *Start
	consistency Consistency
	reverse     bool
	state       bool
	limit       uint64
	queries     []Query
	// filter is the query as a request has it; nil if there is none.
	filter *synodpb.Query
}

func (r *readOptions) apply(options []ReadOption) *Error {
	for at, option := range options {
		if option == nil {
			return invalid("options[%d] is nil", at)
		}
		option.read(r)
	}
	if r.state && r.mode.has(Raw) {
		return invalid("CurrentState and Raw exclude each other")
	}
	var err *Error
	r.filter, err = encodeFilter(r.queries)
	if err == nil && r.start != nil {
		if err = r.start.validate(); err == nil && r.start.kind != fromIndex && (r.reverse || r.start.kind != fromFirst) {
			err = invalid("the start of a read must be FromIndex, or FromFirst without Reverse")
		}
	}
	return cmp.Or(err, r.consistency.validate())
}

func (r *readOptions) request(from uint64, consistency *synodpb.Consistency) *synodpb.ReadRequest {
	return &synodpb.ReadRequest{
		From: from, Reverse: r.reverse, Limit: pageLimit(r.limit), Consistency: consistency, Query: r.filter,
		RetainedOnly: r.mode.has(RetainedOnly), Mode: r.mode.wire(r.state),
	}
}

// Read iterates over the entries from a start, by default the first retained one, to the end that the log has when the
// iteration begins. It requests a page at a time; without a deadline, the client's timeout applies to each. An error is
// the last element. With a [Query], only matching entries are returned and counted.
func (c *Client) Read(ctx context.Context, options ...ReadOption) iter.Seq2[Entry, error] {
	set := readOptions{limit: math.MaxUint64}
	misuse := cmp.Or(validContext(ctx), set.apply(options))
	return func(yield func(Entry, error) bool) {
		each := func(entries []Entry) bool {
			return !slices.ContainsFunc(entries, func(entry Entry) bool { return !yield(entry, nil) })
		}
		if misuse != nil {
			yield(Entry{}, misuse)
		} else if err := c.pages(ctx, set, each); err != nil {
			yield(Entry{}, err)
		}
	}
}

// Load returns all entries that match a query, and the index up to which the log was searched. To append only if they
// are still all, pass that index as After of a [Condition] with the same query. The options are a [Consistency] and
// [FromIndex]; the default start is index 1.
//
// It fails with [ErrCompacted] if the start has been trimmed: it never returns a part of the history as the whole. A start
// after 1 continues your copy of the earlier matches, so it also fails if a deletion, a redaction or an expiry may have made
// the copy out of date. Tombstones and expired entries are left out.
func (c *Client) Load(ctx context.Context, query Query, options ...ReadOption) (entries []Entry, through uint64, err error) {
	result, err := c.load(ctx, query, options)
	return result.entries, result.through, err
}

// readPage requests a page, with retries.
func (c *Client) readPage(ctx context.Context, request *synodpb.ReadRequest) (*page, error) {
	return retry(ctx, c, func(ctx context.Context, request *synodpb.ReadRequest, _ ...grpc.CallOption) (*page, error) {
		response := &page{}
		return response, c.requests.Invoke(ctx, synodpb.Log_Read_FullMethodName, request, response, withEntryCodec)
	}, request)
}

// firstPage returns the first page of a read, and the index of its first entry.
func (c *Client) firstPage(ctx context.Context, set readOptions) (*page, uint64, error) {
	request := set.request(0, c.wire(set.consistency))
	if set.start != nil {
		request.From = set.start.index
	}
	fromFirst := request.From == 0 && !set.reverse
	for {
		if set.state && !set.reverse && request.From > 1 {
			// Unlike a load, this read skips the earlier entries, so their changes do not concern it.
			tail, err := retry(ctx, c, c.log.Tail, &synodpb.TailRequest{Consistency: request.Consistency})
			if err != nil {
				return nil, 0, err
			}
			request.Position = tail.GetPosition()
		}
		page, err := c.readPage(ctx, request)
		if err != nil {
			if failure := failed(err); fromFirst && failure.Reason == ErrCompacted && failure.FirstIndex > request.From {
				request.From = failure.FirstIndex
				continue
			}
		} else if set.reverse && (request.From == 0 || request.From > page.GetLastIndex()) {
			return page, page.GetLastIndex(), nil
		}
		return page, max(request.From, 1), err
	}
}

// pageLimit is the limit of a request; 0 is the member's default.
func pageLimit(left uint64) uint64 {
	if left > math.MaxInt64 {
		return 0
	}
	return left
}

// pages yields entries until the caller stops, the read ends or a request fails. A page may be empty before the end.
func (c *Client) pages(ctx context.Context, set readOptions, yield func([]Entry) bool) error {
	if set.limit == 0 {
		return nil
	}
	page, due, err := c.firstPage(ctx, set)
	if err != nil {
		return err
	}
	// The first page fixes the end; the others must only not be older.
	last, allowsGaps := page.GetLastIndex(), set.filter != nil || !set.mode.has(Raw)
	c.NotBefore(last)
	for err == nil {
		count := 0
		for ; count < len(page.entries) && set.limit > 0; count, set.limit = count+1, set.limit-1 {
			index := page.entries[count].Index
			if isAhead := (index > due) != set.reverse; index != due && !(allowsGaps && isAhead) {
				err = outOfOrder(index, due)
			}
			if err != nil || index > last {
				break
			}
			if due = index + 1; set.reverse {
				due = index - 1
			}
		}
		if count > 0 && !yield(page.entries[:count]) {
			return nil
		}
		if count < len(page.entries) || set.limit == 0 {
			return err
		}
		if allowsGaps {
			due = page.GetNext()
		}
		if due > last || page.GetNext() == 0 || len(page.entries) == 0 && !allowsGaps {
			return nil
		}
		request := set.request(due, atLeast(last))
		request.Position = page.GetPosition()
		page, err = c.readPage(ctx, request)
	}
	return err
}
