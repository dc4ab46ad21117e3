package synod

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"time"
)

const (
	projectionBatch = 500
	// projectionLinger is how long a batch waits for more entries after its first.
	projectionLinger = 10 * time.Millisecond
	// projectionIdle is how often a projection without matches checks whether its position has moved.
	projectionIdle = time.Second
)

// Position is how far a projection has come. Store it in the same transaction as the projection's data.
type Position struct {
	// LogID is the log that the index belongs to.
	LogID string
	// Index is that up to which every match is in the projection.
	Index uint64
}

// Projection describes a read model for [Client.Project].
type Projection struct {
	Query Query
	// Apply gets at most 500 matches and the position after them. There are none if only the position has moved.
	Apply func(entries []Entry, position Position) error
	// Position is the stored one; the zero value begins with the first entry.
	Position Position
	// Consumer, if set, is registered and advanced, so that the log keeps entries and tombstones until Apply has them.
	Consumer string
}

// Project runs a projection until the context ends, or to an end such as [UntilTail]. Once it has started, it waits out
// outages. It returns the error of Apply or of the subscription. After [ErrOtherLog] or [ErrCompacted], rebuild the
// projection: empty it, and pass no position, which also moves the consumer back.
func (c *Client) Project(ctx context.Context, projection Projection, options ...SubscribeOption) error {
	if projection.Apply == nil {
		return nilArgument("Apply")
	}
	logID, err := c.LogID(ctx)
	if err != nil {
		return err
	}
	if projection.Position != (Position{}) && projection.Position.LogID != logID {
		if err := c.checkSuccession(ctx, projection.Position.LogID); err != nil {
			return err
		}
	}
	index, consumer := projection.Position.Index, c.Consumer(projection.Consumer)
	subscription, err := c.Subscribe(ctx, FromIndex(index+1), append(slices.Clip(options), projection.Query)...)
	if err != nil {
		return err
	}
	defer subscription.Close()
	var recorded uint64
	if projection.Consumer != "" {
		if recorded, err = registerProjection(ctx, consumer, index == 0); err != nil {
			return err
		}
	}
	for {
		entries, end := subscription.nextBatch(ctx)
		if end != nil && end != io.EOF {
			return end
		}
		if through := subscription.Through(); through > index {
			index = through
			if err := projection.Apply(entries, Position{logID, index}); err != nil {
				return err
			}
		}
		if projection.Consumer != "" && recorded < index {
			if recorded, err = consumer.Advance(ctx, index); err != nil {
				if failure, ok := errors.AsType[*Error](err); !ok || failure.final() || ctx.Err() != nil {
					return err
				}
				slog.Warn("synod: the consumer will be advanced later", "error", err)
			}
		}
		if end != nil {
			return nil
		}
	}
}

// registerProjection returns the consumer's index. A rebuild moves it back to the log's start, so that what it had missed
// no longer counts.
func registerProjection(ctx context.Context, consumer *Consumer, isRebuild bool) (uint64, error) {
	registered, err := consumer.Register(ctx)
	if err != nil || registered.Created || !isRebuild {
		return registered.Index, err
	}
	index, err := consumer.Seek(ctx, 0)
	if failure, ok := errors.AsType[*Error](err); ok && errors.Is(err, ErrCompacted) {
		return consumer.Seek(ctx, failure.FirstIndex-1)
	}
	return index, err
}

// nextBatch returns the next entries, with [io.EOF] if they are the last.
func (s *Subscription) nextBatch(ctx context.Context) (entries []Entry, _ error) {
	wait, cancel := context.WithCancel(ctx)
	defer cancel()
	timer := time.AfterFunc(projectionIdle, cancel)
	defer timer.Stop()
	for len(entries) < projectionBatch {
		entry, err := s.Next(wait)
		switch {
		case err != nil && isDone(s.done):
			return entries, s.err
		case ctx.Err() != nil:
			return nil, interrupted(ctx)
		case err != nil:
			return entries, nil
		case len(entries) == 0:
			timer.Reset(projectionLinger)
		}
		entries = append(entries, entry)
	}
	return entries, nil
}
