package synod

import (
	"cmp"
	"context"
	"iter"
	"math"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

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
	// Index is the entry's position, from 1, without gaps.
	Index uint64
	// Payload is what was appended.
	Payload []byte
	// Time is when the entry was proposed, by the leader's wall clock.
	Time time.Time
	// Headers are the entry's headers, by name.
	Headers map[string]string
}

// Text returns the payload as a string. It does not check that it is UTF-8.
func (e Entry) Text() string { return string(e.Payload) }

func entryOf(wire *synodpb.Entry) Entry {
	entry := Entry{Index: wire.GetIndex(), Payload: wire.GetPayload(), Headers: wire.GetHeaders()}
	if wire.GetTime() != nil {
		entry.Time = wire.GetTime().AsTime()
	}
	return entry
}

// ReadOption changes what [Client.Read] returns. A [Consistency] is one, and so are [FromIndex] and [FromFirst].
type ReadOption interface{ read(*readOptions) }

type readOption func(*readOptions)

func (o readOption) read(r *readOptions) { o(r) }

func (c Consistency) read(r *readOptions) { r.consistency = c }

func (s Start) read(r *readOptions) { r.start = &s }

// Limit ends a read after this many entries.
func Limit(entries uint64) ReadOption { return readOption(func(r *readOptions) { r.limit = entries }) }

// Reverse returns the newest entries first, from [FromIndex] or else from the end of the log.
func Reverse() ReadOption { return readOption(func(r *readOptions) { r.reverse = true }) }

type readOptions struct {
	start       *Start
	consistency Consistency
	reverse     bool
	limit       uint64
}

func (r *readOptions) apply(options []ReadOption) *Error {
	for at, option := range options {
		if option == nil {
			return invalid("options[%d] is nil", at)
		}
		option.read(r)
	}
	var err *Error
	if r.start != nil {
		if err = r.start.validate(); err == nil && r.start.kind != fromIndex && (r.reverse || r.start.kind != fromFirst) {
			err = invalid("the start of a read must be FromIndex, or FromFirst without Reverse")
		}
	}
	return cmp.Or(err, r.consistency.validate())
}

// Read iterates over the entries from a start, by default the first retained one, to the end that the log has when the
// iteration begins. It requests a page at a time; without a deadline, the client's timeout applies to each. An error is
// the last element.
func (c *Client) Read(ctx context.Context, options ...ReadOption) iter.Seq2[Entry, error] {
	set := readOptions{limit: math.MaxUint64}
	misuse := cmp.Or(validContext(ctx), set.apply(options))
	return func(yield func(Entry, error) bool) {
		if misuse != nil {
			yield(Entry{}, misuse)
		} else if err := c.pages(ctx, set, yield); err != nil {
			yield(Entry{}, err)
		}
	}
}

// firstPage returns the first page of a read, and the index of its first entry.
func (c *Client) firstPage(ctx context.Context, set readOptions) (*synodpb.ReadResponse, uint64, error) {
	request := &synodpb.ReadRequest{Reverse: set.reverse, Limit: pageLimit(set.limit), Consistency: c.wire(set.consistency)}
	if set.start != nil {
		request.From = set.start.index
	}
	fromFirst := request.From == 0 && !set.reverse
	if fromFirst {
		request.From = 1
	}
	for {
		page, err := retry(ctx, c, c.log.Read, request)
		if err != nil {
			if failure := failed(err); fromFirst && failure.Reason == ErrCompacted && failure.FirstIndex > request.From {
				request.From = failure.FirstIndex
				continue
			}
		} else if set.reverse && (request.From == 0 || request.From > page.GetLastIndex()) {
			return page, page.GetLastIndex(), nil
		}
		return page, request.From, err
	}
}

// pageLimit is the limit of a request; 0 is the member's default.
func pageLimit(left uint64) uint64 {
	if left > math.MaxInt64 {
		return 0
	}
	return left
}

// pages yields entries until the caller stops, the read ends or a request fails.
func (c *Client) pages(ctx context.Context, set readOptions, yield func(Entry, error) bool) error {
	if set.limit == 0 {
		return nil
	}
	page, due, err := c.firstPage(ctx, set)
	// The first page fixes the end; the others must only not be older.
	last := page.GetLastIndex()
	c.NotBefore(last)
	for err == nil {
		for _, wire := range page.GetEntries() {
			if wire.GetIndex() != due {
				return outOfOrder(wire.GetIndex(), due)
			}
			if due++; set.reverse {
				due -= 2
			}
			if set.limit--; !yield(entryOf(wire), nil) || set.limit == 0 || due > last {
				return nil
			}
		}
		if len(page.GetEntries()) == 0 || page.GetNext() == 0 {
			return nil
		}
		request := &synodpb.ReadRequest{From: due, Reverse: set.reverse, Limit: pageLimit(set.limit), Consistency: atLeast(last)}
		page, err = retry(ctx, c, c.log.Read, request)
	}
	return err
}
