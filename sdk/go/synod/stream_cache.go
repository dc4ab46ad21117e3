package synod

import (
	"bytes"
	"container/list"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
)

// Decide remembers the entries of long streams, and not their states. So all aggregates can share them, and the application
// never holds anything that a later decision depends on (docs: design/clients.md, "Deciding on a stream").

const (
	defaultDecideCacheBytes = 16 << 20
	// The approximate memory of an entry or a stream, and of a tag or a header, besides their bytes.
	entryOverhead, fieldOverhead = 256, 32
	// A stream of up to shortStream entries is loaded again as a whole, because such loads are batched.
	shortStream = 64
)

// streamCopy is all entries of a stream, as they were at the index through. It has one owner: the cache, or a call.
type streamCopy struct {
	entries []Entry
	through uint64
	// position is that of its last read.
	position string
	// isCacheable: the copy may outlive the call.
	isCacheable bool
	// canExpire: the copy is empty, and only notes that the stream's last load was not cacheable.
	canExpire bool
}

func (c streamCopy) version() uint64 {
	if len(c.entries) == 0 {
		return 0
	}
	return c.entries[len(c.entries)-1].Index
}

func (c streamCopy) size() int {
	size := entryOverhead
	for at := range c.entries {
		entry := &c.entries[at]
		size += entryOverhead + len(entry.Payload) + len(entry.Type)
		for _, tag := range entry.Tags {
			size += fieldOverhead + len(tag)
		}
		for name, value := range entry.Headers {
			size += fieldOverhead + len(name) + len(value)
		}
	}
	return size
}

// revision tells two states of a stream apart. Without a new version, entries can only vanish, lose tags or be redacted,
// and each of these lowers the number of parts.
type revision struct {
	version uint64
	parts   int
}

func (c streamCopy) revision() revision {
	parts := 0
	for at := range c.entries {
		parts += 1 + len(c.entries[at].Tags)
		if !c.entries[at].Redacted {
			parts++
		}
	}
	return revision{c.version(), parts}
}

// clone returns an entry that shares no mutable memory with e.
func (e Entry) clone() Entry {
	e.Payload, e.Tags, e.Headers = bytes.Clone(e.Payload), slices.Clone(e.Tags), maps.Clone(e.Headers)
	return e
}

// refresh returns a newer copy, and whether it begins with the entries of the old one.
func (s *Stream) refresh(
	ctx context.Context, old streamCopy, consistency Consistency,
) (current streamCopy, isContinued bool, err error) {
	if len(old.entries) > shortStream {
		set, err := loadOptions(ctx, s.Query(), FromIndex(old.through+1), consistency)
		if err != nil {
			return streamCopy{}, false, err
		}
		found, err := s.client.readState(ctx, set, old.position)
		if err != nil && !errors.Is(err, ErrCompacted) && !errors.Is(err, ErrBeyondTail) {
			return streamCopy{}, false, err
		}
		// A copy that is not cacheable was read during this call, so only a reset invalidates it.
		isCurrent := !old.isCacheable || found.isCacheable
		if err == nil && isCurrent && found.through >= old.through {
			return old.extended(found), true, nil
		}
	}
	found, err := s.client.load(ctx, s.Query(), []ReadOption{consistency})
	current = streamCopy{entries: found.entries, through: found.through, position: found.position, isCacheable: found.isCacheable}
	return current, false, err
}

func (c streamCopy) extended(later matches) streamCopy {
	c.entries, c.through, c.position = append(c.entries, later.entries...), later.through, later.position
	return c
}

// streamCache has the most recently used copies. They need no log id, because a client is bound to one log permanently.
type streamCache struct {
	capacity int

	mu    sync.Mutex
	byTag map[string]*list.Element
	// byAge has cachedStream values, the oldest first.
	byAge list.List
	size  int
}

type cachedStream struct {
	streamCopy
	tag   string
	bytes int
}

// wants reports whether a copy is worth keeping. A short one would be loaded again anyway.
func (c *streamCache) wants(known streamCopy) bool {
	return c.capacity > 0 && known.isCacheable && len(known.entries) > shortStream
}

// take removes and returns a stream's copy, which is zero if there is none.
func (c *streamCache) take(tag string) streamCopy {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.remove(tag)
}

func (c *streamCache) remove(tag string) streamCopy {
	element := c.byTag[tag]
	if element == nil {
		return streamCopy{}
	}
	delete(c.byTag, tag)
	cached := c.byAge.Remove(element).(cachedStream)
	c.size -= cached.bytes
	return cached.streamCopy
}

func (c *streamCache) put(tag string, known streamCopy) {
	if known.through > 0 && !known.isCacheable {
		known = streamCopy{canExpire: true}
	} else if !c.wants(known) {
		return
	}
	size := len(tag) + known.size()
	// One stream must not evict all others.
	if size > c.capacity/2 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byTag == nil {
		c.byTag = map[string]*list.Element{}
	}
	c.remove(tag)
	c.byTag[tag] = c.byAge.PushBack(cachedStream{known, tag, size})
	for c.size += size; c.size > c.capacity; {
		c.remove(c.byAge.Front().Value.(cachedStream).tag)
	}
}
