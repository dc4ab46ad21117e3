// Package contract tests the rules of docs/reference/sdk-contract.md that the conformance suite cannot express.
package contract

import (
	"context"
	"errors"
	"io"
	"iter"
	"os"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"synod.dev/sdk/go/machine"
	"synod.dev/sdk/go/synod"
	"synod.dev/sdk/go/synodtest"
)

func errOf[T any](_ T, err error) error { return err }

func lastErr[T any](all iter.Seq2[T, error]) (err error) {
	for _, err = range all {
	}
	return err
}

// mistake is an invalid call, and what its error must name.
type mistake struct {
	names string
	call  func() error
}

func mistakes(client *synod.Client) []mistake {
	ctx := context.Background()
	var noContext context.Context
	appendWith := func(option synod.AppendOption) func() error {
		return func() error { return errOf(client.Append(ctx, nil, option)) }
	}
	read := func(options ...synod.ReadOption) func() error {
		return func() error { return lastErr(client.Read(ctx, options...)) }
	}
	subscribe := func(start synod.Start, options ...synod.SubscribeOption) func() error {
		return func() error { return errOf(client.Subscribe(ctx, start, options...)) }
	}
	connect := func(option synod.Option) func() error {
		return func() error { return errOf(synod.NewClient(synod.WithSocket("/nowhere"), option)) }
	}
	start := func(option machine.Option) func() error {
		return func() error { return errOf(machine.Start(ctx, client, &echo{}, option)) }
	}
	return []mistake{
		{"options[0]", appendWith(nil)},
		{"WithMintedAt", appendWith(synod.WithMintedAt(1))},
		{"value of a header", appendWith(synod.WithHeader("a", "\xff"))},
		{"name of a header", appendWith(synod.WithHeader("\xff", ""))},
		{"ctx", func() error { return errOf(client.Append(noContext, nil)) }},
		{"ctx", func() error { return errOf(client.Tail(noContext, synod.Linearizable)) }},
		{"ctx", func() error { return lastErr(client.WatchRole(noContext)) }},
		{"ctx", func() error { return errOf(client.NewestCheckpoint(noContext, "", synod.Linearizable)) }},
		{"options[0]", read(nil)},
		{"FromIndex", read(synod.FromIndex(0), synod.Reverse())},
		{"start", read(synod.FromNow())},
		{"StaleBounded", read(synod.StaleBounded(-1))},
		{"start", subscribe(synod.Start{})},
		{"FromTime", subscribe(synod.FromTime(time.Time{}))},
		{"FromConsumer", subscribe(synod.FromConsumer("\xff"))},
		{"options[0]", subscribe(synod.FromNow(), nil)},
		{"GiveUpAfter", subscribe(synod.FromNow(), synod.GiveUpAfter(0))},
		{"UntilTail", subscribe(synod.FromNow(), synod.UntilIndex(1), synod.UntilTail())},
		{"consumer", func() error { return client.Consumer("\xff").Delete(ctx) }},
		{"WithExpiry", func() error { return errOf(client.Consumer("c").Register(ctx, synod.WithExpiry(-1))) }},
		{"state", func() error { return errOf(client.SaveCheckpoint(ctx, "", 0, nil)) }},
		{"options[1]", connect(nil)},
		{"WithTimeout", connect(synod.WithTimeout(0))},
		{"WithLogID", connect(synod.WithLogID(""))},
		{"options[0]", start(nil)},
		{"CheckpointEvery", start(machine.CheckpointEvery(0))},
		{"CheckpointInterval", start(machine.CheckpointInterval(0))},
		{"Release", start(machine.Release(""))},
		{"Release", start(machine.Release(strings.Repeat("x", 65)))},
		{"Tombstones", start(machine.Tombstones("user:17"))},
		{"query", func() error {
			return errOf(machine.Start(ctx, client, &echo{}, machine.Follow(synod.Query{}), machine.CheckpointName("n")))
		}},
		{"machine", func() error { return errOf(machine.Start[string](ctx, client, nil)) }},
	}
}

func TestInvalidArgumentsAreNamed(t *testing.T) {
	client, err := synod.NewClient(synod.WithSocket("/nowhere"), synod.WithTimeout(time.Second))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	for at, mistake := range mistakes(client) {
		if err := mistake.call(); !errors.Is(err, synod.ErrInvalidArgument) || !strings.Contains(err.Error(), mistake.names) {
			t.Errorf("mistake %d, of %s: %v", at, mistake.names, err)
		}
	}
}

func TestListenerMayPanicAndClose(t *testing.T) {
	cluster := synodtest.Start(t, 1)
	var client *synod.Client
	closed := make(chan error, 1)
	client = cluster.Client(0, synod.WithConnectionEvents(func(event synod.ConnectionEvent) {
		if event.State == synod.Lost {
			closed <- client.Close()
		}
		panic("as asked")
	}))
	if _, err := client.Tail(t.Context(), synod.Linearizable); err != nil {
		t.Fatal(err)
	}
	cluster.Kill(0)
	select {
	case <-closed:
	case <-time.After(time.Minute):
		t.Fatal("the listener did not close the client")
	}
}

func TestReverseReadBeyondTheTail(t *testing.T) {
	client := synodtest.Start(t, 1).Client(0)
	err := errOf(client.Append(t.Context(), nil))
	if err := errors.Join(err, lastErr(client.Read(t.Context(), synod.FromIndex(9), synod.Reverse()))); err != nil {
		t.Error(err)
	}
}

// unrestorable fails every start.
type unrestorable struct{ echo }

func (*unrestorable) Restore(io.Reader) error { return errors.New("as asked") }

func TestCloseReleasesGoroutinesAndSockets(t *testing.T) {
	cluster := synodtest.Start(t, 1)
	files := func() int {
		open, err := os.ReadDir("/proc/self/fd")
		if err != nil {
			t.Fatal(err)
		}
		return len(open)
	}
	ctx, goroutines, descriptors := context.Background(), runtime.NumGoroutine(), files()
	client := cluster.Client(0, synod.WithConnectionEvents(func(synod.ConnectionEvent) {}))
	replica, err := machine.Start(ctx, client, &echo{})
	if err != nil {
		t.Fatal(err)
	}
	// Neither the replica, nor the subscription, nor the state is closed by itself.
	err = errors.Join(errOf(replica.Propose(ctx, nil)), errOf(replica.Checkpoint(ctx)), errOf(client.Subscribe(ctx, synod.FromFirst())),
		errOf(client.NewestCheckpoint(ctx, "", synod.Linearizable)))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := machine.Start(ctx, client, &unrestorable{}); !errors.Is(err, machine.ErrMachineFailed) {
		t.Fatal(err)
	}
	keyed := client.Submit(ctx, []synod.NewEntry{{}}, synod.WithKey("in flight"))
	if err := errors.Join(client.Close(), errOf(keyed.Wait())); err != nil {
		t.Fatal(err)
	}
	// gRPC ends its own a moment later.
	for deadline := time.Now().Add(time.Minute); runtime.NumGoroutine() > goroutines || files() > descriptors; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			stacks := make([]byte, 1<<20)
			t.Fatalf("%d files, not %d, and these goroutines:\n%s", files(), descriptors, stacks[:runtime.Stack(stacks, true)])
		}
	}
}

// The requests pile up unread at a paused member, whose flood protection must not close the connection.
func TestThousandsOfSmallAppendsKeepTheConnection(t *testing.T) {
	cluster := synodtest.Start(t, 1)
	var lost atomic.Bool
	client := cluster.Client(0, synod.WithConnectionEvents(func(event synod.ConnectionEvent) {
		lost.CompareAndSwap(false, event.State == synod.Lost)
	}))
	if _, err := client.Append(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
	cluster.Pause(0)
	var last *synod.Pending
	for range 4_000 {
		last = client.Submit(t.Context(), []synod.NewEntry{{}})
	}
	cluster.Resume(0)
	if _, err := last.Wait(); err != nil || lost.Load() {
		t.Errorf("the last append: %v; the connection was lost: %t", err, lost.Load())
	}
}
