package synod

import (
	"cmp"
	"context"
	"math"
	"strconv"
)

// A state read returns what streams are now. The member decides whether a copy is still valid, and the reader obeys its resets.

// A read begins again once, if the log has removed a part of the state that its first page showed.
const readAttempts = 2

// matches are all entries that match a query, after the index before and up to the index through.
type matches struct {
	entries         []Entry
	before, through uint64
	// firstIndex is the lowest index from which the query can be read.
	firstIndex uint64
	// position is that of the last page.
	position    string
	isCacheable bool
}

// isOutOfDate reports whether a read has failed because its earlier pages, or the caller's copy, are out of date.
func isOutOfDate(err error) bool { return err != nil && failed(err).canReload != nil }

// canReload reports whether a copy is out of date, and the log has all that is needed to build it again.
func canReload(err error) bool { return isOutOfDate(err) && *failed(err).canReload }

// checkStart fails if the caller's copy cannot be from this log, which ends before it.
func (m matches) checkStart() error {
	if m.before <= m.through {
		return nil
	}
	err := local(ErrBeyondTail, "the log ends at index %d: if it was rolled back, discard your copy and load from the beginning", m.through)
	err.Tail, err.Metadata["tail"] = m.through, strconv.FormatUint(m.through, 10)
	return err
}

func changedDuringRead() *Error {
	return local(ErrCompacted, "entries were deleted, redacted or expired during the read: begin it again")
}

func loadOptions(ctx context.Context, query Query, options ...ReadOption) (readOptions, error) {
	set := readOptions{start: new(FromIndex(1)), limit: math.MaxUint64, queries: []Query{query}}
	if err := cmp.Or(validContext(ctx), set.apply(options)); err != nil {
		return set, err
	}
	if set.reverse || set.mode != 0 || set.limit != math.MaxUint64 || set.start.kind != fromIndex {
		return set, invalid("the options of Load are a Consistency and FromIndex: use Read for a part of the entries")
	}
	set.state = true
	return set, nil
}

// load begins again after a reset, unless the caller has the earlier matches.
func (c *Client) load(ctx context.Context, query Query, options []ReadOption) (matches, error) {
	set, err := loadOptions(ctx, query, options...)
	if err != nil {
		return matches{}, err
	}
	for range readAttempts {
		if found, err := c.readState(ctx, set, ""); !isOutOfDate(err) || set.start.index > 1 {
			return found, err
		}
	}
	return matches{}, changedDuringRead()
}

// readState reads all pages once. A start after 1 continues the caller's copy, which may have a position.
func (c *Client) readState(ctx context.Context, set readOptions, position string) (matches, error) {
	found, request := matches{before: set.start.index - 1}, set.request(set.start.index, c.wire(set.consistency))
	request.Position = position
	batcher := c.batcher
	if set.consistency.kind == sequential {
		batcher = c.sequentialBatcher
	}
	for {
		page, err := batcher.readPage(ctx, request)
		if err != nil {
			return matches{}, err
		}
		c.NotBefore(page.GetLastIndex())
		if err := checkOrder(page.entries, request.From); err != nil {
			return matches{}, err
		}
		if found.entries == nil && len(page.entries) > 0 {
			found.entries = page.entries
		} else {
			found.entries = append(found.entries, page.entries...)
		}
		if !page.GetMore() {
			found.position, found.isCacheable = page.GetPosition(), page.GetCacheable()
			found.through, found.firstIndex = page.GetThrough(), page.GetFirstIndex()
			return found, nil
		}
		request = set.request(page.GetNext(), atLeast(page.GetLastIndex()))
		request.Position = page.GetPosition()
	}
}

// checkOrder keeps a duplicate, which would be a bug of the member, from reaching the application.
func checkOrder(entries []Entry, due uint64) error {
	for at := range entries {
		if entries[at].Index < due {
			return outOfOrder(entries[at].Index, due)
		}
		due = entries[at].Index + 1
	}
	return nil
}

// startOfLast returns the index of the oldest of the last count matches up to from, where 0 is the tail; 0 if there is none.
func (c *Client) startOfLast(ctx context.Context, set readOptions, from, count uint64) (uint64, error) {
	for range readAttempts {
		set.reverse, set.limit = true, count
		request, oldest := set.request(from, c.wire(set.consistency)), uint64(0)
		for {
			page, err := c.readPage(ctx, request)
			if err != nil && failed(err).Reason == ErrCompacted && failed(err).FirstIndex > 0 {
				// The default retention has removed all earlier entries.
				return oldest, nil
			}
			if isOutOfDate(err) {
				break
			}
			if err != nil {
				return 0, err
			}
			c.NotBefore(page.GetLastIndex())
			if found := len(page.entries); found > 0 {
				oldest, set.limit = page.entries[found-1].Index, set.limit-uint64(found)
			}
			if set.limit == 0 || page.GetNext() == 0 {
				return oldest, nil
			}
			request = set.request(page.GetNext(), atLeast(page.GetLastIndex()))
			request.Position = page.GetPosition()
		}
	}
	return 0, changedDuringRead()
}
