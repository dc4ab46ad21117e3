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
	// rebuildDelay is the pause before a projection is rebuilt, and between the attempts during an outage.
	rebuildDelay = 200 * time.Millisecond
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
	// Reset, if set, deletes the data and the position of a projection that is out of date, which is then rebuilt. That is one
	// that has missed a removal, or gets a redaction marker. Without Reset, it fails with [ErrCompacted].
	Reset func() error
	// RedactionMarkers says that Apply handles the entries with RedactionMarker itself.
	RedactionMarkers bool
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
	if projection.Position != (Position{}) {
		if err := c.CheckPosition(ctx, projection.Position); err != nil {
			return err
		}
	}
	position, options := Position{logID, projection.Position.Index}, append(slices.Clip(options), projection.Query, Notices())
	subscription, err := c.Subscribe(ctx, FromIndex(position.Index+1), options...)
	for {
		if err == nil {
			err = c.followProjection(ctx, projection, subscription, position)
		}
		if own, ok := err.(applyError); ok {
			return own.error
		}
		if projection.Reset == nil || !errors.Is(err, ErrCompacted) {
			return err
		}
		slog.Warn("synod: the projection is out of date", "error", err)
		// The subscription comes first: data that the log cannot rebuild must not be deleted.
		if subscription, err = c.resubscribe(ctx, options); err != nil {
			return err
		}
		if err := projection.Reset(); err != nil {
			_ = subscription.Close()
			return err
		}
		position.Index = 0
	}
}

// applyError marks an error of the application, which never causes a rebuild.
type applyError struct{ error }

// resubscribe subscribes from the first index, and waits out an outage.
func (c *Client) resubscribe(ctx context.Context, options []SubscribeOption) (*Subscription, error) {
	for sleep(ctx, rebuildDelay) {
		subscription, err := c.Subscribe(ctx, FromIndex(1), options...)
		if err == nil || failed(err).final() {
			return subscription, err
		}
		slog.Warn("synod: the projection waits for the log", "error", err)
	}
	return nil, interrupted(ctx)
}

func (c *Client) followProjection(ctx context.Context, projection Projection, subscription *Subscription, start Position) (err error) {
	defer subscription.Close()
	index, consumer := start.Index, c.Consumer(projection.Consumer)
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
		if !projection.RedactionMarkers && slices.ContainsFunc(entries, func(entry Entry) bool { return entry.RedactionMarker }) {
			return local(ErrCompacted, "an erasure has redacted entries that the projection may have: rebuild it, or handle "+
				"redaction markers")
		}
		if through := subscription.Through(); through > index {
			index = through
			if err := projection.Apply(entries, Position{start.LogID, index}); err != nil {
				return applyError{err}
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
