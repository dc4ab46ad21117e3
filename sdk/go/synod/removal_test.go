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
	snapshot, events := orPanic(counter.Fold(ctx, cart, nil)), orPanic(cart.Subscribe(ctx, synod.FromIndex(2)))
	orPanic(client.Stream("user:1").Erase(ctx))
	// Only the snapshot from before the redaction is discarded.
	for _, want := range []string{"1", "100"} {
		snapshot.State = 100
		snapshot = orPanic(counter.Fold(ctx, cart, &snapshot))
		assertPrints(t, want, snapshot.State)
	}
	cluster.AdvanceTime(2 * time.Hour)
	cluster.AdvanceTime(2 * time.Hour)
	assertPrints(t, "true", orPanic(events.Next(ctx)).Tombstone == synod.TombstoneIdle)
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
			orPanic(stream.Erase(ctx))
		}
	}
	assertPrints(t, "true", errors.Is(last, synod.ErrCompacted))
	assertPrints(t, "1", orPanic(orPanic(client.Subscribe(ctx, synod.FromLast(1), synod.Category("order"))).Next(ctx)).Index)
}

func TestProjectionThatIsOutOfDateFailsOrIsRebuilt(t *testing.T) {
	ctx, cluster := t.Context(), synodtest.Start(t, 1)
	client := cluster.Client(0)
	model := &memoryModel{}
	projection := model.projection(synod.Category("order"))
	orPanic(client.Stream("order:1").Append(ctx, nil))
	orPanic(client.Stream("order:2").Append(ctx, nil))
	assertPrints(t, "<nil> <nil>", client.Project(ctx, projection, synod.UntilTail()), client.Consumer("report").Delete(ctx))
	orPanic(client.Stream("order:1").Delete(ctx))
	dataDir := filepath.Join(filepath.Dir(cluster.Sockets[0]), "dev-0")
	orPanic(exec.CommandContext(ctx, cmp.Or(os.Getenv("SYNOD"), "synod"), "admin", "purge", "--data-dir", dataDir).Output())
	assertPrints(t, "true", errors.Is(client.Project(ctx, projection, synod.UntilTail()), synod.ErrCompacted))
	projection.Reset = func(previous string) (bool, error) {
		assertPrints(t, model.position, previous)
		*model = memoryModel{}
		return true, nil
	}
	assertPrints(t, "<nil>", client.Project(ctx, projection, synod.UntilTail()))
	assertPrints(t, "[2]", model.indexes)
}
