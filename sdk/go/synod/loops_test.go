package synod_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"synod.dev/sdk/go/synod"
	"synod.dev/sdk/go/synodtest"
)

var counter = synod.Aggregate[int]{Evolve: func(count int, _ synod.Entry) (int, error) { return count + 1, nil }}

func orPanic[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func assertPrints(t *testing.T, want string, got ...any) {
	t.Helper()
	if text := fmt.Sprint(got...); text != want {
		t.Fatalf("got %s, want %s", text, want)
	}
}

func TestConflictIsDecidedAgain(t *testing.T) {
	ctx, stream := t.Context(), synodtest.Start(t, 1).Client(0).Stream("a")
	full := errors.New("full")
	overtaken := func(count int) ([]synod.NewEntry, error) {
		if count > 2 {
			return nil, full
		} else if count < 2 {
			orPanic(stream.Append(ctx, nil))
		}
		return make([]synod.NewEntry, 1), nil
	}
	decision := orPanic(counter.Decide(ctx, stream, nil, overtaken))
	assertPrints(t, "2 3", decision.Snapshot.State, decision.Appended.LastIndex)
	_, rejected := counter.Decide(ctx, stream, &decision.Snapshot, overtaken)
	_, misused := counter.Decide(ctx, stream, nil, overtaken, synod.WithExpectedVersion(3))
	assertPrints(t, "true true", rejected == full, errors.Is(misused, synod.ErrInvalidArgument))
}

func TestStreamsDoNotShareTheInitialState(t *testing.T) {
	ctx, client := t.Context(), synodtest.Start(t, 1).Client(0)
	mutating := synod.Aggregate[*int]{
		Initial: func() *int { return new(int) },
		Evolve:  func(count *int, _ synod.Entry) (*int, error) { *count++; return count, nil },
	}
	for _, name := range []string{"a", "b"} {
		orPanic(client.Stream(name).Append(ctx, nil))
		assertPrints(t, "1", *orPanic(mutating.Fold(ctx, client.Stream(name), nil)).State)
	}
}

func TestSnapshotIsUsedOnlyWhileItIsValid(t *testing.T) {
	ctx, stream := t.Context(), synodtest.Start(t, 1).Client(0).Stream("a")
	fold := func(snapshot synod.Snapshot[int]) int { return orPanic(counter.Fold(ctx, stream, &snapshot)).State }
	orPanic(stream.Append(ctx, nil))
	marked := orPanic(counter.Fold(ctx, stream, nil))
	marked.State = 100
	orPanic(stream.Append(ctx, nil))
	assertPrints(t, "101 0", fold(marked), orPanic(counter.Fold(ctx, synodtest.Start(t, 1).Client(0).Stream("a"), &marked)).State)
	orPanic(stream.Delete(ctx))
	orPanic(stream.Append(ctx, nil))
	assertPrints(t, "1", fold(marked))
}

// memoryModel has the indexes of its entries.
type memoryModel struct {
	position string
	indexes  []uint64
}

func (m *memoryModel) projection(query synod.Query) synod.Projection {
	return synod.Projection{
		Query: query, Consumer: "report",
		Position: func() (string, error) { return m.position, nil },
		Apply: func(batch synod.Batch) (bool, error) {
			for _, entry := range batch.Entries {
				m.indexes = append(m.indexes, entry.Index)
			}
			m.position = batch.Position
			return true, nil
		},
	}
}

func TestProjectionContinuesAfterARestartOfItsMember(t *testing.T) {
	cluster := synodtest.Start(t, 1)
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	client, model := cluster.Client(0), &memoryModel{}
	orPanic(client.Stream("a").Append(ctx, nil))
	projection := model.projection(synod.Tags("a"))
	apply := projection.Apply
	projection.Apply = func(batch synod.Batch) (bool, error) {
		if batch.Previous == "" {
			cluster.Kill(0)
			cluster.Restart(0)
			orPanic(client.Stream("a").Append(ctx, nil))
		} else if batch.Through == 2 {
			stop()
		}
		return apply(batch)
	}
	assertPrints(t, "true", errors.Is(client.Project(ctx, projection), context.Canceled))
	assertPrints(t, "[1 2] []", model.indexes, orPanic(client.Locks(t.Context(), synod.Linearizable)))
}

func TestLastEntriesAreFollowedByNewOnes(t *testing.T) {
	ctx, client := t.Context(), synodtest.Start(t, 1).Client(0)
	var subscriptions [5]*synod.Subscription
	var indexes [5][]uint64
	for at, tag := range "abaaa" {
		subscriptions[at] = orPanic(client.Stream("a").Subscribe(ctx, synod.FromLast(2), synod.UntilIndex(5)))
		orPanic(client.Stream(string(tag)).Append(ctx, nil))
	}
	for at, subscription := range subscriptions {
		for entry, err := range subscription.All(ctx) {
			indexes[at] = append(indexes[at], orPanic(entry, err).Index)
		}
	}
	assertPrints(t, "[[1 3 4 5] [1 3 4 5] [1 3 4 5] [1 3 4 5] [3 4 5]]", indexes)
}

func TestLoopsStartAfterRetentionHasPassedATimer(t *testing.T) {
	ctx, cluster := t.Context(), synodtest.Start(t, 1, synodtest.WithRetention("{maxAge: 1d, rules: [{truncate: true}]}"))
	client, day := cluster.Client(0), 24*time.Hour
	stream := client.Stream("a")
	appendAndExpire := func() {
		index, deadline := orPanic(stream.Append(ctx, nil)).LastIndex, time.Now().Add(time.Minute)
		for orPanic(client.Bounds(ctx, synod.Linearizable)).FirstIndex <= index {
			if time.Now().After(deadline) {
				t.Fatal("the entry has not expired")
			}
			cluster.AdvanceTime(2 * day)
			time.Sleep(100 * time.Millisecond)
		}
	}
	appendAndExpire()
	orPanic(stream.Append(ctx, nil, synod.WithDelay(10_000*day)))
	appendAndExpire()
	orPanic(stream.Append(ctx, nil))
	for mode, first := range map[synod.Mode]string{0: "4", synod.RetainedOnly: "2"} {
		assertPrints(t, first, orPanic(orPanic(stream.Subscribe(ctx, synod.FromLast(20), mode)).Next(ctx)).Index)
	}

	var result error
	projection := new(memoryModel).projection(synod.Tags("a"))
	projection.Apply = func(synod.Batch) (bool, error) { return true, result }
	projection.Reset = func(string) (bool, error) { panic("the log cannot rebuild the model") }
	assertPrints(t, "true", errors.Is(client.Project(ctx, projection), synod.ErrCompacted))
	// The second run is a rebuild, which fails before it has advanced the consumer.
	for _, position := range []string{"4", "1"} {
		assertPrints(t, fmt.Sprint(result), client.Project(ctx, projection, synod.RetainedOnly, synod.UntilTail()))
		assertPrints(t, position, orPanic(client.Consumer("report").Get(ctx, synod.Linearizable)).Index)
		result = errors.New("failed")
	}
}

func TestClusterHasSettingsAndAdvancesItsTime(t *testing.T) {
	_, err := synodtest.Run(1, synodtest.WithRetention("maxAge: soon"))
	assertPrints(t, "true", err != nil)
	ctx, cluster := t.Context(), synodtest.Start(t, 1, synodtest.WithRetention("maxAge: 1d"))
	client := cluster.Client(0)
	queue := client.Queue("timers")
	orPanic(queue.Create(ctx, synod.QueueConfig{Query: synod.Types("timer")}))
	orPanic(client.Append(ctx, nil, synod.WithType("timer"), synod.WithDelay(4*time.Hour)))
	for _, due := range []string{"0", "1"} {
		cluster.AdvanceTime(2 * time.Hour)
		assertPrints(t, due, len(orPanic(queue.Claim(ctx, 1, 0))))
		orPanic(client.Append(ctx, []byte("after the session has expired")))
	}
}

func TestProjectionThatHangsGivesUpItsLock(t *testing.T) {
	ctx, client, model := within(t, time.Minute), synodtest.Start(t, 1).Client(0), &memoryModel{}
	orPanic(client.Stream("a").Append(ctx, nil))
	hung := model.projection(synod.Tags("a"))
	hung.HandlerTimeout = 100 * time.Millisecond
	hung.Apply = func(batch synod.Batch) (bool, error) {
		if batch.Previous != "" {
			return model.projection(hung.Query).Apply(batch)
		}
		// This call returns only when a second process has had the lock.
		return false, client.Project(ctx, model.projection(hung.Query), synod.UntilTail())
	}
	assertPrints(t, "<nil>", client.Project(ctx, hung, synod.UntilTail()))
	assertPrints(t, "[1]", model.indexes)
}

func TestTableWatchResumesAfterAnIndex(t *testing.T) {
	ctx, client := within(t, time.Minute), synodtest.Start(t, 1).Client(0)
	orPanic(client.Stream("t:a").Append(ctx, nil))
	orPanic(client.Stream("t:b").Append(ctx, nil))
	var position string
	for update, err := range client.Table("t").WatchAfter(ctx, "", 1) {
		assertPrints(t, "<nil> false 1 2", err, update.Reset, len(update.Rows), update.Through)
		position = update.Position
		break
	}
	orPanic(client.Stream("t:c").Append(ctx, nil))
	for update, err := range client.Table("t").WatchFrom(ctx, "", position) {
		assertPrints(t, "<nil> false 1 3", err, update.Reset, len(update.Rows), update.Through)
		break
	}
}
