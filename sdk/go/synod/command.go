package synod

import (
	"context"
	"errors"
	"slices"
	"time"
)

// The backoff after the second conflict and later ones.
const firstConflictDelay, maxConflictDelay = 2 * time.Millisecond, 200 * time.Millisecond

// localAttempts is the number of attempts on the state of the client's own member. If that member lags, the first one
// conflicts, and the second has the entry that it lacked.
const localAttempts = 2

// command is one call of Decide.
type command[S any] struct {
	aggregate Aggregate[S]
	stream    *Stream
	decide    func(S) (Change, error)
	options   []AppendOption
	set       appendOptions

	// hasSnapshot: the state continues a snapshot of the application, so the command has no copy of the stream.
	hasSnapshot bool
	// current is the state of the next attempt, and known the entries that it was built from.
	current Snapshot[S]
	known   streamCopy
}

// unproven is the result of an attempt that has appended nothing, and so may be due to a state that was out of date.
type unproven struct {
	// basis identifies the entries on which it was decided.
	basis revision
	// err is nil for a decision without entries.
	err error
}

// run decides until an attempt has no conflict, or retries has ended.
func (c *command[S]) run(ctx, retries context.Context) (Decision[S], error) {
	cache := &c.stream.client.streamCache
	// A call with a snapshot drops the copy, which may have erased entries.
	remembered := cache.take(c.stream.tag)
	if c.hasSnapshot {
		if err := c.reload(ctx); err != nil {
			return Decision[S]{}, err
		}
		return c.attemptUntil(ctx, retries)
	}
	c.known = remembered
	defer func() { cache.put(c.stream.tag, c.known) }()
	var earlier *unproven
	// A command with a key must not be decided if the key was used, which only a linearizable read can tell.
	if cache.capacity > 0 && !c.known.canExpire && c.set.key == nil && len(c.set.further) == 0 {
		appended, result, err := c.attemptLocally(ctx)
		if err != nil || appended.LastIndex > 0 {
			return Decision[S]{c.current, appended}, err
		}
		earlier = result
	}
	var err error
	if c.known, _, err = c.stream.refresh(ctx, c.known, Linearizable); err != nil {
		return Decision[S]{}, err
	}
	if earlier != nil && earlier.basis == c.known.revision() {
		return Decision[S]{Snapshot: c.current}, earlier.err
	}
	if err := c.foldFrom(0); err != nil {
		return Decision[S]{}, err
	}
	return c.attemptUntil(ctx, retries)
}

// attemptLocally decides on the state that the client's own member has, which costs no round trip between members. That
// state may be out of date, and only an append proves that it was not. An append and an error are final. Otherwise the
// command needs a linearizable read, which may confirm an unproven result.
func (c *command[S]) attemptLocally(ctx context.Context) (_ Appended, _ *unproven, err error) {
	for attempt := range localAttempts {
		before := c.known.version()
		c.known, _, err = c.stream.refresh(ctx, c.known, Sequential)
		if err != nil && !errors.Is(err, ErrCompacted) {
			return Appended{}, nil, err
		}
		// No condition notices that an entry has expired.
		if !c.known.isCacheable {
			c.known = streamCopy{}
			break
		}
		// The position has caused the conflict, and may do so again while other streams are being deleted.
		if attempt > 0 && c.known.version() == before {
			break
		}
		change, hasReturned, err := c.tentativeChange()
		// A position needs the stream's version as the only condition.
		if !hasReturned || err == nil && change.hasConditions() {
			break
		}
		if err != nil || len(change.Entries) == 0 {
			return Appended{}, &unproven{c.known.revision(), err}, nil
		}
		appended, err := c.append(ctx, change, c.known.position)
		if isConflict(err) {
			continue
		}
		if errors.Is(err, ErrNotAppended) && !failed(err).retryable() && ctx.Err() == nil {
			return Appended{}, &unproven{c.known.revision(), err}, nil
		}
		return appended, nil, err
	}
	return Appended{}, nil, nil
}

// tentativeChange decides on the known entries. It stops a panic, because a stale state may be its cause.
func (c *command[S]) tentativeChange() (_ Change, hasReturned bool, _ error) {
	defer func() { _ = recover() }()
	if err := c.foldFrom(0); err != nil {
		return Change{}, true, err
	}
	change, err := c.change()
	return change, true, err
}

// attemptUntil decides on states that were read linearizably, and so need no position.
func (c *command[S]) attemptUntil(ctx, retries context.Context) (Decision[S], error) {
	delays := backoff{next: firstConflictDelay, most: maxConflictDelay}
	for isFirst := true; ; isFirst = false {
		if first, err := c.stream.firstResult(ctx, &c.set); err != nil || first.Duplicate {
			return Decision[S]{c.current, first}, err
		}
		change, err := c.change()
		if err != nil || len(change.Entries) == 0 {
			return Decision[S]{Snapshot: c.current}, err
		}
		appended, err := c.append(ctx, change, "")
		if !isConflict(err) || retries.Err() != nil || !isFirst && !sleep(retries, delays.after(0)) {
			return Decision[S]{c.current, appended}, err
		}
		if err := c.reload(ctx); err != nil {
			return Decision[S]{}, err
		}
	}
}

// reload brings the state up to date.
func (c *command[S]) reload(ctx context.Context) (err error) {
	if c.hasSnapshot {
		c.current, err = c.aggregate.Fold(ctx, c.stream, &c.current)
		return err
	}
	folded, isContinued := len(c.known.entries), false
	if c.known, isContinued, err = c.stream.refresh(ctx, c.known, Linearizable); err != nil {
		return err
	}
	if !isContinued {
		folded = 0
	}
	return c.foldFrom(folded)
}

// foldFrom applies the known entries from a position on. From 0, it begins with a new state.
func (c *command[S]) foldFrom(position int) (err error) {
	if position == 0 {
		c.current = c.aggregate.start()
	}
	c.current.Version, c.current.Position = c.known.version(), c.known.position
	isKept := c.stream.client.streamCache.wants(c.known)
	for _, entry := range c.known.entries[position:] {
		if isKept {
			entry = entry.clone()
		}
		if c.current.State, err = c.aggregate.Evolve(c.current.State, entry); err != nil {
			return err
		}
	}
	return nil
}

func (c *command[S]) change() (Change, error) {
	change, err := c.decide(c.current.State)
	if err != nil {
		return Change{}, err
	}
	return change, change.validate()
}

// append appends a change if the stream still has its known version, and its state at the position, unless that is empty.
func (c *command[S]) append(ctx context.Context, change Change, position string) (Appended, error) {
	expect := func(set *appendOptions) {
		set.stream, set.version, set.position = &c.stream.tag, &c.current.Version, position
	}
	options := slices.Concat(c.options, change.Options, []AppendOption{expect})
	return c.stream.client.AppendMany(ctx, change.Entries, options...)
}

// isConflict reports whether an append may succeed after another read.
func isConflict(err error) bool {
	// If the key is in use, a concurrent attempt of this command came first. The next lookup finds it.
	if errors.Is(err, ErrConditionFailed) || errors.Is(err, ErrConflict) && errors.Is(err, ResourceKey) {
		return true
	}
	return errors.Is(err, ErrNotAppended) && errors.Is(err, ErrCompacted)
}
