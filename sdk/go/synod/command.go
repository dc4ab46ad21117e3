package synod

import (
	"context"
	"errors"
	"slices"
	"time"
)

// The backoff after the second conflict and later ones.
const firstConflictDelay, maxConflictDelay = 2 * time.Millisecond, 200 * time.Millisecond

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
	// shouldKeep: known goes to the cache afterwards.
	shouldKeep bool
	// wasStale: the log has rejected an append that was decided on the remembered entries.
	wasStale bool
}

// run decides until an attempt has no conflict, or retries has ended.
func (c *command[S]) run(ctx, retries context.Context) (Decision[S], error) {
	if c.hasSnapshot {
		if err := c.reload(ctx); err != nil {
			return Decision[S]{}, err
		}
		return c.attemptUntil(ctx, retries)
	}
	cache := &c.stream.client.streamCache
	remembered, isTrusted, shouldKeep := cache.take(c.stream.tag)
	c.known, c.shouldKeep = remembered, shouldKeep
	defer func() {
		if c.shouldKeep {
			cache.put(c.stream.tag, c.known)
		}
	}()
	// A command with a key must not be decided if the key was used, which only a read can tell.
	if isTrusted && c.set.key == nil {
		if appended, isFinal, err := c.speculate(ctx); isFinal {
			cache.record(true)
			return Decision[S]{c.current, appended}, err
		}
	}
	var err error
	if c.known, _, err = c.stream.refresh(ctx, remembered); err != nil {
		return Decision[S]{}, err
	}
	if remembered.isCacheable {
		cache.record(!c.wasStale && c.known.isCacheable && c.known.version() == remembered.version())
	}
	if err := c.foldFrom(0); err != nil {
		return Decision[S]{}, err
	}
	return c.attemptUntil(ctx, retries)
}

// speculate makes an attempt on the remembered entries. The condition protects only a decision that is appended, so any
// other result is discarded, and the command is decided again after a read.
func (c *command[S]) speculate(ctx context.Context) (_ Appended, isFinal bool, _ error) {
	change := c.tentativeChange()
	if len(change.Entries) == 0 || c.hasFurtherConditions(change) {
		return Appended{}, false, nil
	}
	appended, err := c.append(ctx, change)
	c.wasStale = isConflict(err)
	isRejected := c.wasStale || errors.Is(err, ErrNotAppended) && !failed(err).retryable() && ctx.Err() == nil
	return appended, !isRejected, err
}

// tentativeChange returns an empty change for an error and even for a panic, because a stale state may be their cause.
func (c *command[S]) tentativeChange() Change {
	defer func() { _ = recover() }()
	if c.foldFrom(0) != nil {
		return Change{}
	}
	if change, err := c.change(); err == nil {
		return change
	}
	return Change{}
}

// hasFurtherConditions rules out a position, which needs the stream's version as the only condition.
func (c *command[S]) hasFurtherConditions(change Change) bool {
	return len(c.set.further) > 0 || change.hasConditions()
}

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
		appended, err := c.append(ctx, change)
		if !isConflict(err) || retries.Err() != nil || !isFirst && !sleep(retries, delays.after(0)) {
			return Decision[S]{c.current, appended}, err
		}
		// The position may have been the cause, and a state that was just read needs none.
		c.shouldKeep, c.known.isCacheable = false, false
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
	if c.known, isContinued, err = c.stream.refresh(ctx, c.known); err != nil {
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
	for _, entry := range c.known.entries[position:] {
		if c.shouldKeep {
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

// append appends a change if the stream is still as it is known, and updates the copy.
func (c *command[S]) append(ctx context.Context, change Change) (Appended, error) {
	c.shouldKeep = c.shouldKeep && !c.hasFurtherConditions(change)
	expect := func(set *appendOptions) {
		set.stream, set.version = &c.stream.tag, &c.current.Version
		if c.shouldKeep && c.known.isCacheable {
			set.position = c.known.position
		}
	}
	options := slices.Concat(c.options, change.Options, []AppendOption{expect})
	appended, stored, err := c.stream.client.appendAndWait(ctx, change.Entries, options)
	if !errors.Is(err, ErrNotAppended) {
		c.known = c.known.afterAppend(appended, stored)
	}
	return appended, err
}

// isConflict reports whether an append may succeed after another read.
func isConflict(err error) bool {
	// If the key is in use, a concurrent attempt of this command came first. The next lookup finds it.
	if errors.Is(err, ErrConditionFailed) || errors.Is(err, ErrConflict) && errors.Is(err, ResourceKey) {
		return true
	}
	return errors.Is(err, ErrNotAppended) && errors.Is(err, ErrCompacted)
}
