package synod

import (
	"context"
	"errors"
	"iter"
	"slices"

	"synod.dev/sdk/go/synodpb"
)

// Tombstone says how an entry ends its stream. It is 0 for an ordinary entry.
type Tombstone int32

const (
	// TombstoneDelete is appended by [Stream.Delete].
	TombstoneDelete = Tombstone(synodpb.Tombstone_TOMBSTONE_DELETE)
	// TombstoneErase is appended by [Stream.Erase].
	TombstoneErase = Tombstone(synodpb.Tombstone_TOMBSTONE_ERASE)
	// TombstoneIdle is appended by the log when a stream has expired by its retention rule.
	TombstoneIdle = Tombstone(synodpb.Tombstone_TOMBSTONE_IDLE)
)

// Stream is the entries with one tag, such as the events of an account. Its version is the index of its last entry.
//
//	events, version, err := client.Stream("account:17").Load(ctx)
//	_, err = client.Stream("account:17").Append(ctx, withdrawn, synod.WithExpectedVersion(version))
type Stream struct {
	client *Client
	tag    string
}

// Stream returns the stream of a tag, 1 to 255 bytes. It sends no request: a stream needs no creation. The id "*", as in
// "order:*", is reserved: every request of such a stream fails with [ErrInvalidArgument].
func (c *Client) Stream(tag string) *Stream { return &Stream{client: c, tag: tag} }

// WithExpectedVersion appends to a [Stream] only if this is its version, as [Stream.Load] returns it; 0 expects an empty
// stream. Otherwise the append fails with [ErrConditionFailed].
func WithExpectedVersion(version uint64) AppendOption {
	return func(a *appendOptions) { a.version = &version }
}

// Query selects the stream's entries. Combine the queries of several streams with [Query.Or].
func (s *Stream) Query() Query {
	if s.tag == "" {
		// An item without tags is rejected wherever it is used.
		return Tags()
	}
	return Tags(s.tag)
}

// Load returns the stream's entries, as [Client.Load] does, and its version: the index of its last entry, also if that is
// before the start, or the last trimmed index if the log retains none of its entries. It fails with [ErrBeyondTail] if the
// log ends before the index that precedes the start.
func (s *Stream) Load(ctx context.Context, options ...ReadOption) (entries []Entry, version uint64, err error) {
	result, err := s.client.load(ctx, s.Query(), options)
	switch {
	case err != nil:
		return nil, 0, err
	case len(result.entries) > 0:
		return result.entries, result.entries[len(result.entries)-1].Index, nil
	}
	version, err = s.earlierVersion(ctx, result)
	return nil, version, err
}

// earlierVersion returns the version of a stream in which a load found no entry.
func (s *Stream) earlierVersion(ctx context.Context, empty matches) (uint64, error) {
	if err := empty.checkStart(); err != nil || empty.before == 0 {
		return 0, err
	}
	// The client has seen the index through, so a sequential read includes it.
	set, err := loadOptions(ctx, s.Query(), Sequential)
	if err != nil {
		return 0, err
	}
	if head, err := s.client.startOfLast(ctx, set, empty.before, 1); head > 0 || err != nil && !errors.Is(err, ErrCompacted) {
		return head, err
	}
	// If the stream has ended between the two reads, this fails. The caller's copy must not get the version of a new stream.
	again, err := s.client.load(ctx, s.Query(), []ReadOption{FromIndex(empty.before + 1), Sequential})
	if err != nil {
		return 0, err
	}
	return min(again.firstIndex-1, empty.through), nil
}

// Append appends an entry with the stream's tag. LastIndex of the result is the new version.
func (s *Stream) Append(ctx context.Context, payload []byte, options ...AppendOption) (Appended, error) {
	return s.AppendMany(ctx, []NewEntry{{Payload: payload}}, options...)
}

// AppendMany appends entries with the stream's tag: see [Client.AppendMany].
func (s *Stream) AppendMany(ctx context.Context, entries []NewEntry, options ...AppendOption) (Appended, error) {
	return s.client.AppendMany(ctx, entries, s.appendOptions(options)...)
}

// Submit begins an append of entries with the stream's tag: see [Client.Submit].
func (s *Stream) Submit(ctx context.Context, entries []NewEntry, options ...AppendOption) *Pending {
	return s.client.Submit(ctx, entries, s.appendOptions(options)...)
}

func (s *Stream) appendOptions(options []AppendOption) []AppendOption {
	return append(slices.Clip(options), func(a *appendOptions) { a.stream = &s.tag })
}

// Delete deletes the stream by appending a tombstone; it takes [WithExpectedVersion]. The stream's entries are hidden at
// once, except from their other streams, and the stream is new again. A remote client needs the permission "delete".
func (s *Stream) Delete(ctx context.Context, options ...AppendOption) (Appended, error) {
	return s.AppendMany(ctx, []NewEntry{{Tombstone: TombstoneDelete}}, options...)
}

// Erase is like [Stream.Delete], but entries that are also in other streams lose their payload and headers, and the bytes
// are purged from the volumes by the log's deadline.
func (s *Stream) Erase(ctx context.Context, options ...AppendOption) (Appended, error) {
	return s.AppendMany(ctx, []NewEntry{{Tombstone: TombstoneErase}}, options...)
}

// Read is [Client.Read] for this stream.
func (s *Stream) Read(ctx context.Context, options ...ReadOption) iter.Seq2[Entry, error] {
	return s.client.Read(ctx, append(slices.Clip(options), s.Query())...)
}

// Subscribe is [Client.Subscribe] for this stream.
func (s *Stream) Subscribe(ctx context.Context, start Start, options ...SubscribeOption) (*Subscription, error) {
	return s.client.Subscribe(ctx, start, append(slices.Clip(options), s.Query())...)
}
