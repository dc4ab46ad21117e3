package synod_test

import (
	"context"
	"errors"
	"testing"

	"synod.dev/sdk/go/synod"
	"synod.dev/sdk/go/synodtest"
)

func one[S any](S) ([]synod.NewEntry, error) { return []synod.NewEntry{{Payload: []byte("a")}}, nil }

func TestDecideRemembers(t *testing.T) {
	ctx, client := t.Context(), synodtest.Start(t, 1).Client(0)
	t.Run("nothing that the application can change", func(t *testing.T) {
		stream := client.Stream("changed")
		vandal := synod.Aggregate[string]{Evolve: func(text string, entry synod.Entry) (string, error) {
			defer clear(entry.Payload)
			return text + entry.Text(), nil
		}}
		// Only a long stream is remembered.
		orPanic(stream.AppendMany(ctx, make([]synod.NewEntry, 100)))
		for _, want := range []string{"", "a", "aa", "aaa"} {
			assertPrints(t, want, orPanic(vandal.Decide(ctx, stream, nil, one)).Snapshot.State)
		}
		assertPrints(t, "104", orPanic(counter.Decide(ctx, stream, nil, one)).Snapshot.State)
	})
	t.Run("and a nested call ends", func(t *testing.T) {
		stream := client.Stream("nested")
		cancelled, cancel := context.WithCancel(ctx)
		cancel()
		decision := orPanic(counter.Decide(ctx, stream, nil, func(count int) ([]synod.NewEntry, error) {
			if count == 0 {
				_, err := counter.Decide(cancelled, stream, nil, one)
				assertPrints(t, "true", errors.Is(err, context.Canceled))
				orPanic(counter.Decide(ctx, stream, nil, one))
			}
			return one(count)
		}))
		assertPrints(t, "1", decision.Snapshot.State)
	})
}

func TestDecideDoesNotPassOnAPanicOnAStaleState(t *testing.T) {
	ctx, cluster := t.Context(), synodtest.Start(t, 3)
	leader := cluster.Leader()
	follower := (leader + 1) % 3
	stream, counts := cluster.Client(follower).Stream("stale"), []int{}
	orPanic(counter.Decide(ctx, stream, nil, one))
	orPanic(counter.Fold(ctx, stream, nil))
	cluster.Cut(follower)
	orPanic(cluster.Client(leader).Stream("stale").Append(ctx, nil))
	orPanic(counter.Decide(ctx, stream, nil, func(count int) ([]synod.NewEntry, error) {
		if counts = append(counts, count); count < 2 {
			cluster.Heal(follower)
			panic("an acknowledged entry is missing")
		}
		return nil, nil
	}))
	assertPrints(t, "[1 2]", counts)
}
