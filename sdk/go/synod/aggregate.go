package synod

import (
	"cmp"
	"context"
	"errors"

	"synod.dev/sdk/go/synodpb"
)

// Aggregate says how a state is derived from the entries of a stream.
type Aggregate[S any] struct {
	// Initial returns a new state for a stream without entries. If it is nil, that is the zero value.
	Initial func() S
	// Evolve returns the state after an entry. It must not change maps or slices of the state that it gets.
	Evolve func(S, Entry) (S, error)
}

// Snapshot is the state of a stream at a version. Store it anywhere, and pass it back to read only the later entries.
type Snapshot[S any] struct {
	State S
	// Version is the index of its last entry; 0 if there is none.
	Version uint64
	// Position is where the stream was read: an opaque text, by which the log tells whether the state is still valid.
	Position string
}

// Decision is the result of [Aggregate.Decide].
type Decision[S any] struct {
	// Snapshot is the state on which the decision was made, without the new entries. For a duplicate, it may be any later state.
	Snapshot Snapshot[S]
	// Appended is zero if the decision had no entries.
	Appended Appended
}

// Fold returns the stream's current state. With a snapshot, which may be nil, it reads only the entries from that on; one
// of another log or of a stream that was deleted or redacted since is ignored. A snapshot keeps the effect of entries that
// have expired.
//
// It fails as [Stream.Load] does, with the error of Evolve, and with [ErrCompacted] if the stream, or entries that the
// snapshot lacks, may have expired.
func (a Aggregate[S]) Fold(ctx context.Context, stream *Stream, snapshot *Snapshot[S]) (Snapshot[S], error) {
	if stream == nil || a.Evolve == nil {
		return Snapshot[S]{}, nilArgument("stream or Evolve")
	}
	if snapshot != nil && snapshot.Position != "" && snapshot.Version > 0 {
		set, err := loadOptions(ctx, stream.Query(), FromIndex(snapshot.Version+1))
		if err != nil {
			return Snapshot[S]{}, err
		}
		found, err := stream.client.readState(ctx, set, snapshot.Position)
		switch err = cmp.Or(err, found.checkStart()); {
		case err == nil:
			return a.evolveAll(*snapshot, found)
		case !canReload(err) && !errors.Is(err, ErrOtherLog):
			return Snapshot[S]{}, err
		}
	}
	found, err := stream.client.load(ctx, stream.Query(), nil)
	if err != nil {
		return Snapshot[S]{}, err
	}
	return a.evolveAll(a.start(), found)
}

// start returns the snapshot of a stream without entries.
func (a Aggregate[S]) start() Snapshot[S] {
	var start Snapshot[S]
	if a.Initial != nil {
		start.State = a.Initial()
	}
	return start
}

func (a Aggregate[S]) evolveAll(result Snapshot[S], found matches) (_ Snapshot[S], err error) {
	result.Position = found.position
	for _, entry := range found.entries {
		result.Version = entry.Index
		if result.State, err = a.Evolve(result.State, entry); err != nil {
			return Snapshot[S]{}, err
		}
	}
	return result, nil
}

// Decide appends the entries that decide returns for the stream's current state, or returns its error. If another writer
// comes first, it decides again until the timeout, so decide must have no side effects. The snapshot is as in
// [Aggregate.Fold], and the options are those of an append without a condition.
//
// A client's calls for one stream take turns. Without a snapshot, decide first gets the state that the client's own member
// has, which may be out of date; its result counts only if that state proves to be current.
// See [WithDecideCacheBytes].
//
// [WithKey] names the command. If an append has used the key, decide is not called, and the result has that append's indexes
// as a duplicate.
func (a Aggregate[S]) Decide(
	ctx context.Context, stream *Stream, snapshot *Snapshot[S], decide func(S) ([]NewEntry, error), options ...AppendOption,
) (Decision[S], error) {
	if decide == nil {
		return Decision[S]{}, nilArgument("decide")
	}
	return a.DecideChange(ctx, stream, snapshot, func(state S) (Change, error) {
		entries, err := decide(state)
		return Change{Entries: entries}, err
	}, options...)
}

// Change is the entries of a decision, with the options of their append that depend on the state, such as [WithCancel],
// [WithAck] or [WithLock]. They are added to those of the call, and need at least one entry.
type Change struct {
	Entries []NewEntry
	Options []AppendOption
}

func (c Change) hasConditions() bool {
	if len(c.Options) == 0 {
		return false
	}
	var set appendOptions
	return applyOptions(&set, c.Options) == nil && len(set.further) > 0
}

func (c Change) validate() error {
	if len(c.Options) == 0 {
		return nil
	}
	var set appendOptions
	switch err := applyOptions(&set, c.Options); {
	case err != nil:
		return err
	case set.version != nil || len(set.conditions) > 0 || set.key != nil || set.mintedAt != nil:
		return invalid("a Change takes no WithCondition, WithExpectedVersion, WithKey or WithMintedAt")
	case len(c.Entries) == 0:
		return invalid("a Change with Options needs at least one entry")
	}
	return nil
}

// DecideChange is [Aggregate.Decide] with a function that returns a [Change].
func (a Aggregate[S]) DecideChange(
	ctx context.Context, stream *Stream, snapshot *Snapshot[S], decide func(S) (Change, error), options ...AppendOption,
) (Decision[S], error) {
	call := &command[S]{aggregate: a, stream: stream, decide: decide, options: options}
	set := &call.set
	switch err := cmp.Or(validContext(ctx), applyOptions(set, options)); {
	case err != nil:
		return Decision[S]{}, err
	case stream == nil || decide == nil || a.Evolve == nil:
		return Decision[S]{}, nilArgument("stream, decide or Evolve")
	case set.version != nil || len(set.conditions) > 0:
		return Decision[S]{}, invalid("Decide sets the condition itself: remove WithCondition and WithExpectedVersion")
	}
	retries, cancel := stream.client.bounded(ctx)
	defer cancel()
	endTurn, err := stream.client.turns.wait(retries, stream.tag)
	if err != nil {
		return Decision[S]{}, err
	}
	defer endTurn()
	if snapshot != nil {
		call.current, call.hasSnapshot = *snapshot, true
	}
	return call.run(ctx, retries)
}

// firstResult returns the append that has used the command's key, or zero. The lookup includes all that the client has
// read, so the command is never decided on a state that has its own entries.
func (s *Stream) firstResult(ctx context.Context, set *appendOptions) (Appended, error) {
	if set.key == nil {
		return Appended{}, nil
	}
	key := &synodpb.IdempotencyKey{Key: []byte(*set.key), MintedAt: set.mintedAt}
	request := &synodpb.LookupKeyRequest{Key: key, Stream: s.tag, Consistency: s.client.wire(Sequential)}
	response, err := retry(ctx, s.client, s.client.log.LookupKey, request)
	first := response.GetAppended()
	s.client.NotBefore(first.GetLastIndex())
	return Appended{FirstIndex: first.GetFirstIndex(), LastIndex: first.GetLastIndex(), Duplicate: first != nil}, err
}
