package synod_test

import (
	"cmp"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"synod.dev/sdk/go/synod"
	"synod.dev/sdk/go/synodtest"
)

func TestSnapshotLearnsOfARedactionAndOfAnExpiry(t *testing.T) {
	ctx, cluster := t.Context(), synodtest.Start(t, 1, synodtest.WithRetention("rules: [{category: cart, maxIdle: 1h}]"))
	client := cluster.Client(0)
	cart := client.Stream("cart:1")
	orPanic(cart.Append(ctx, nil, synod.WithTags("user:1")))
	snapshot, notices := orPanic(counter.Fold(ctx, cart, nil)), orPanic(cart.Subscribe(ctx, synod.FromIndex(2), synod.Notices()))
	orPanic(client.Stream("user:1").Erase(ctx))
	assertPrints(t, "true", orPanic(notices.Next(ctx)).RedactionMarker)
	// Only the snapshot from before the redaction is discarded.
	for _, want := range []string{"1", "100"} {
		snapshot.State = 100
		snapshot = orPanic(counter.Fold(ctx, cart, &snapshot))
		assertPrints(t, want, snapshot.State)
	}
	cluster.AdvanceTime(2 * time.Hour)
	cluster.AdvanceTime(2 * time.Hour)
	assertPrints(t, "true", orPanic(notices.Next(ctx)).Tombstone == synod.TombstoneIdle)
	_, err := counter.Fold(ctx, cart, &snapshot)
	assertPrints(t, "true", errors.Is(err, synod.ErrCompacted))
}

func TestStateHasNoTombstonesAndNoPartOfAStream(t *testing.T) {
	ctx, client := t.Context(), synodtest.Start(t, 1).Client(0)
	stream := client.Stream("order:2")
	orPanic(client.Stream("order:1").Append(ctx, nil))
	orPanic(stream.AppendMany(ctx, make([]synod.NewEntry, 2000)))
	var last error
	for entry, err := range stream.Read(ctx, synod.CurrentState()) {
		if last = err; entry.Index == 2 {
			orPanic(stream.Delete(ctx))
		}
	}
	assertPrints(t, "true", errors.Is(last, synod.ErrCompacted))
	assertPrints(t, "1", orPanic(orPanic(client.Subscribe(ctx, synod.FromLast(1), synod.Category("order"))).Next(ctx)).Index)
}

func TestProjectionThatIsOutOfDateFailsOrIsRebuilt(t *testing.T) {
	ctx, cluster := t.Context(), synodtest.Start(t, 1)
	client := cluster.Client(0)
	var calls []any
	reset := func() error { calls = append(calls, "reset"); return nil }
	project := func(projection synod.Projection) any {
		calls = nil
		projection.Query, projection.Position = synod.Category("order"), synod.Position{LogID: orPanic(client.LogID(ctx)), Index: 1}
		projection.Apply = func(entries []synod.Entry, _ synod.Position) error {
			for _, entry := range entries {
				calls = append(calls, entry.Index)
			}
			return nil
		}
		err := client.Project(ctx, projection, synod.UntilTail())
		if errors.Is(err, synod.ErrCompacted) {
			return "out of date"
		}
		return orPanic(calls, err)
	}
	orPanic(client.Append(ctx, nil, synod.WithTags("order:1", "user:1")))
	orPanic(client.Stream("user:1").Erase(ctx))
	assertPrints(t, "[3]", project(synod.Projection{RedactionMarkers: true}))
	assertPrints(t, "out of date", project(synod.Projection{}))
	assertPrints(t, "[reset 1]", project(synod.Projection{Reset: reset}))
	orPanic(client.Stream("order:1").Delete(ctx))
	dataDir := filepath.Join(filepath.Dir(cluster.Sockets[0]), "dev-0")
	orPanic(exec.CommandContext(ctx, cmp.Or(os.Getenv("SYNOD"), "synod"), "admin", "purge", "--data-dir", dataDir).Output())
	assertPrints(t, "out of date", project(synod.Projection{RedactionMarkers: true}))
	assertPrints(t, "[reset]", project(synod.Projection{Reset: reset}))
}
