package machine_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"testing"
	"testing/iotest"
	"time"

	"synod.dev/sdk/go/machine"
	"synod.dev/sdk/go/synod"
	"synod.dev/sdk/go/synodtest"
)

// counter counts entries. Its states cannot be restored if broken says so.
type counter struct {
	count  int
	broken error
	// gate, if it is set, blocks Apply until it is closed.
	gate chan struct{}
}

func (c *counter) Apply(entry synod.Entry) (int, error) {
	if c.gate != nil {
		<-c.gate
	}
	if c.count++; entry.Text() == "panic" {
		panic("as asked")
	}
	return c.count, nil
}

func (c *counter) Snapshot() (io.WriterTo, error) {
	return bytes.NewReader(slices.Repeat([]byte("x"), c.count)), nil
}

func (c *counter) Restore(state io.Reader) error {
	whole, err := io.ReadAll(state)
	c.count = len(whole)
	return errors.Join(err, c.broken)
}

func start(t *testing.T, client *synod.Client, m machine.Machine[int], options ...machine.Option) *machine.Replica[int] {
	t.Helper()
	replica, err := machine.Start(t.Context(), client, m, options...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = replica.Close() })
	return replica
}

func resultUnknown(err error, index uint64) bool {
	at, ok := errors.AsType[*machine.EntryError](err)
	return ok && at.Index == index && errors.Is(err, machine.ErrResultUnknown)
}

func TestSystemEntriesAreNotApplied(t *testing.T) {
	client, ctx := synodtest.Start(t, 1).Client(0), t.Context()
	replica, queue := start(t, client, &counter{}), client.Queue("jobs")
	if _, err := replica.Propose(ctx, []byte("job")); err != nil {
		t.Fatal(err)
	}
	if _, err := queue.Create(ctx, synod.QueueConfig{Query: synod.AllEntries()}); err != nil {
		t.Fatal(err)
	}
	if count, err := queue.Cancel(ctx, 1); err != nil || count != 1 {
		t.Fatalf("the cancellation gave %d, %v", count, err)
	}
	if count, err := replica.Propose(ctx, []byte("next")); err != nil || count != 2 || replica.Applied() != 3 {
		t.Errorf("the next command gave %d, %v, at index %d", count, err, replica.Applied())
	}
}

func TestReplica(t *testing.T) {
	cluster := synodtest.Start(t, 1)
	client := cluster.Client(0)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	first := start(t, client, &counter{})
	if count, err := first.Propose(ctx, []byte("a"), synod.WithKey("a")); err != nil || count != 1 {
		t.Fatalf("the first command gave %d, %v", count, err)
	}
	if count, err := first.Propose(ctx, []byte("b")); err != nil || count != 2 {
		t.Errorf("the next command gave %d, %v", count, err)
	}
	if count, err := first.Propose(ctx, []byte("a"), synod.WithKey("a")); err != nil || count != 1 {
		t.Errorf("a retry gave %d, %v", count, err)
	}
	if saved, err := first.Checkpoint(ctx); err != nil || saved.Index != 2 || saved.Length != 2 {
		t.Fatalf("%v, %v", saved, err)
	}
	_ = first.Close()
	if _, err := first.Propose(ctx, []byte("c")); err == nil {
		t.Error("a replica that is closed proposed something")
	}

	second := start(t, client, &counter{})
	if index := second.StartIndex(); index != 2 {
		t.Errorf("it started at %d", index)
	}
	if count, err := second.Propose(ctx, []byte("d")); err != nil || count != 3 {
		t.Errorf("after a checkpoint of 2, d gave %d, %v", count, err)
	}

	if count, err := second.Propose(ctx, []byte("a"), synod.WithKey("a")); !resultUnknown(err, 1) {
		t.Errorf("a retry from before the checkpoint gave %d, %v", count, err)
	}

	reason := errors.New("another version's state")
	if _, err := machine.Start(ctx, client, &counter{broken: reason}); !errors.Is(err, reason) || !errors.Is(err, machine.ErrMachineFailed) {
		t.Errorf("a state that cannot be restored: %v", err)
	}
}

func TestPanicStopsTheReplica(t *testing.T) {
	replica := start(t, synodtest.Start(t, 1).Client(0), &counter{})
	_, proposed := replica.Propose(t.Context(), []byte("panic"))
	<-replica.Done()
	_, saved := replica.Checkpoint(t.Context())
	for _, err := range []error{proposed, saved, replica.Err(), replica.Wait(t.Context(), 0), replica.QueryLocal(t.Context(), t.Fail)} {
		if at, ok := errors.AsType[*machine.EntryError](err); !ok || at.Index != 1 || !errors.Is(err, machine.ErrMachineFailed) {
			t.Errorf("after a panic: %v", err)
		}
	}
}

func TestSlowReplayDelaysNeitherStartNorDeadlines(t *testing.T) {
	client := synodtest.Start(t, 1).Client(0)
	if _, err := client.Append(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
	slow := &counter{gate: make(chan struct{})}
	replica := start(t, client, slow)
	defer close(slow.gate)
	short, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	_, err := replica.Propose(short, nil)
	if !resultUnknown(err, 2) || errors.Is(err, machine.ErrAlreadyApplied) {
		t.Errorf("a proposal: %v", err)
	}
	shorter, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if err := replica.QueryLocal(shorter, t.Fail); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a query: %v", err)
	}
}

// unwritable cannot write a snapshot once it has applied an entry.
type unwritable struct{ counter }

func (u *unwritable) Snapshot() (io.WriterTo, error) {
	if u.count > 0 {
		return bufio.NewReader(iotest.ErrReader(errors.New("as asked"))), nil
	}
	return u.counter.Snapshot()
}

func TestSnapshotThatCannotBeWrittenStopsTheReplica(t *testing.T) {
	client := synodtest.Start(t, 1).Client(0)
	replica := start(t, client, &unwritable{}, machine.CheckpointEvery(1))
	if _, err := client.Append(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
	if err := awaitStop(t, replica); !errors.Is(err, machine.ErrMachineFailed) {
		t.Errorf("the replica stopped with %v", err)
	}
	if listed, err := client.Checkpoints(t.Context(), "", synod.Linearizable); err != nil || len(listed) != 1 || listed[0].Index != 0 {
		t.Errorf("the checkpoints are %v, %v", listed, err)
	}
}

func TestRestartResetsTheMachine(t *testing.T) {
	client, reused := synodtest.Start(t, 1).Client(0), &counter{}
	for want := 1; want <= 2; want++ {
		replica := start(t, client, reused)
		if count, err := replica.Propose(t.Context(), nil); err != nil || count != want {
			t.Errorf("command %d gave %d, %v", want, count, err)
		}
		_ = replica.Close()
	}
}

func TestReplicaFollowsAQueryFromItsOwnPosition(t *testing.T) {
	client, ctx := synodtest.Start(t, 1).Client(0), t.Context()
	for _, eventType := range []string{"add", "other", "add", "other"} {
		if _, err := client.Append(ctx, nil, synod.WithType(eventType)); err != nil {
			t.Fatal(err)
		}
	}
	logID, _ := client.LogID(ctx)
	query, name := machine.Follow(synod.Types("add")), machine.CheckpointName("counter")
	first, stored := start(t, client, &counter{}, query, name), &counter{count: 100}
	if err := first.Wait(ctx, 4); err != nil {
		t.Errorf("the position does not pass other entries: %v", err)
	}
	if count, err := first.Propose(ctx, nil, synod.WithType("add")); count != 3 || err != nil {
		t.Errorf("a command: %d, %v", count, err)
	}
	if _, err := first.Propose(ctx, nil); !errors.Is(err, synod.ErrInvalidArgument) {
		t.Errorf("a command that does not match: %v", err)
	}
	resumed, count := start(t, client, stored, query, name, machine.ResumeAfter(synod.Position{LogID: logID, Index: 1})), 0
	if err := resumed.Query(ctx, func() { count = stored.count }); count != 102 || err != nil {
		t.Errorf("from a position: %d, %v", count, err)
	}
	foreign := machine.ResumeAfter(synod.Position{LogID: "other", Index: 1})
	if _, err := machine.Start(ctx, client, &counter{}, foreign); !errors.Is(err, synod.ErrOtherLog) {
		t.Errorf("from the position of another log: %v", err)
	}
}
