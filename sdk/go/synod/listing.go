package synod

import (
	"cmp"
	"context"
	"errors"
	"math"
	"time"

	"synod.dev/sdk/go/synodpb"
)

// pageNames is the maximum number of names in a page.
const pageNames = 1_000

// ListOptions select the streams of [Client.Streams]. The zero value selects all.
type ListOptions struct {
	// Category limits the list to one category, such as new("order"); nil for all. An empty name is an invalid argument.
	Category *string
	// After is the name after which the list begins. To continue a list, pass its last name.
	After string
	// Limit is the maximum number of streams; 0 for all. A shorter list is complete.
	Limit       uint64
	Consistency Consistency
}

// StreamInfo describes a stream that has entries.
type StreamInfo struct {
	// Name is its tag.
	Name string
	// Version is the index of its last entry.
	Version uint64
	// Time is the time of that entry.
	Time time.Time
}

// Streams returns the streams that have entries, in the byte order of their names. All pages show the log at one index.
func (c *Client) Streams(ctx context.Context, options ListOptions) ([]StreamInfo, error) {
	return listAtOneIndex(func() ([]StreamInfo, error) { return c.streamPages(ctx, options) })
}

// listAtOneIndex begins again once if the log has removed a part of the state that the first page showed.
func listAtOneIndex[T any](list func() ([]T, error)) ([]T, error) {
	items, err := list()
	if errors.Is(err, ErrCompacted) {
		return list()
	}
	return items, err
}

func (c *Client) streamPages(ctx context.Context, options ListOptions) ([]StreamInfo, error) {
	var category string
	if options.Category != nil {
		if category = *options.Category; category == "" {
			return nil, invalid("Category is empty: nil lists all streams")
		}
	}
	misuse := cmp.Or(validText("Category", category), validText("After", options.After))
	if err := cmp.Or(validContext(ctx), misuse, options.Consistency.validate()); err != nil {
		return nil, err
	}
	var streams []StreamInfo
	wanted := cmp.Or(options.Limit, math.MaxUint64)
	for after, position := options.After, ""; ; {
		page, err := retry(ctx, c, c.log.ListStreams, &synodpb.ListStreamsRequest{
			Category: category, After: after, Position: position, Consistency: c.wire(options.Consistency),
			Limit: uint32(min(wanted-uint64(len(streams)), pageNames)),
		})
		if err != nil {
			return nil, err
		}
		for _, wire := range page.GetStreams() {
			c.NotBefore(wire.GetVersion())
			streams = append(streams, StreamInfo{Name: wire.GetName(), Version: wire.GetVersion(), Time: wire.GetTime().AsTime()})
		}
		if after, position = page.GetNext(), page.GetPosition(); after == "" || uint64(len(streams)) >= wanted {
			return streams, nil
		}
	}
}

// Types returns the types of the stored entries, in byte order.
func (c *Client) Types(ctx context.Context, consistency Consistency) ([]string, error) {
	if err := cmp.Or(validContext(ctx), consistency.validate()); err != nil {
		return nil, err
	}
	var types []string
	for after := ""; ; {
		request := &synodpb.ListTypesRequest{After: after, Limit: pageNames, Consistency: c.wire(consistency)}
		page, err := retry(ctx, c, c.log.ListTypes, request)
		if err != nil {
			return nil, err
		}
		types = append(types, page.GetTypes()...)
		if after = page.GetNext(); after == "" {
			return types, nil
		}
	}
}
