package machine_test

import (
	"errors"
	"testing"

	"synod.dev/sdk/go/machine"
	"synod.dev/sdk/go/synod"
	"synod.dev/sdk/go/synodtest"
)

func TestTheLastResultsAreRetained(t *testing.T) {
	client := synodtest.Start(t, 1).Client(0)
	replica := start(t, client, &counter{})
	retryAfter := func(entries int) (int, error) {
		appended, err := client.AppendMany(t.Context(), make([]synod.NewEntry, entries))
		if err := errors.Join(err, replica.Wait(t.Context(), appended.LastIndex)); err != nil {
			t.Fatal(err)
		}
		return replica.Propose(t.Context(), nil, synod.WithKey("once"))
	}
	for _, entries := range []int{1, 1_023} {
		if count, err := retryAfter(entries); err != nil || count != 2 {
			t.Errorf("after %d more entries: %d, %v", entries, count, err)
		}
	}
	if count, err := retryAfter(1); !resultUnknown(err, 2) || !errors.Is(err, machine.ErrAlreadyApplied) {
		t.Errorf("after 1,024 entries: %d, %v", count, err)
	}
}

func TestClosingTheReplicaCancelsItsAppends(t *testing.T) {
	cluster := synodtest.Start(t, 1)
	client := cluster.Client(0)
	replica := start(t, client, &counter{})
	cluster.Kill(0)
	unsent := []*machine.Pending[int]{replica.Submit(t.Context(), nil), replica.Submit(t.Context(), nil, synod.WithKey("k"))}
	_ = replica.Close()
	cluster.Restart(0)
	for _, pending := range unsent {
		if _, err := pending.Wait(); !errors.Is(err, synod.ErrClosed) || !errors.Is(err, synod.ErrNotAppended) {
			t.Errorf("a proposal that was not sent: %v", err)
		}
	}
	if appended, err := client.Append(t.Context(), nil); err != nil || appended.FirstIndex != 1 {
		t.Errorf("the next append: %v, %v", appended, err)
	}
}

func TestClosingTheClientWaitsForProposals(t *testing.T) {
	client := synodtest.Start(t, 1).Client(0)
	replica := start(t, client, &counter{})
	var all []*machine.Pending[int]
	for range 20 {
		all = append(all, replica.Submit(t.Context(), nil))
	}
	_ = client.Close()
	for at, pending := range all {
		index := uint64(at + 1)
		if _, err := pending.Wait(); pending.Index() != index || err != nil && !resultUnknown(err, index) {
			t.Errorf("proposal %d has index %d: %v", index, pending.Index(), err)
		}
	}
}

func TestFailedMachineCancelsNoAppend(t *testing.T) {
	cluster := synodtest.Start(t, 1)
	client := cluster.Client(0)
	slow := &counter{gate: make(chan struct{})}
	replica := start(t, client, slow)
	if _, err := client.AppendMany(t.Context(), []synod.NewEntry{{}, {Payload: []byte("panic")}}); err != nil {
		t.Fatal(err)
	}
	// Both entries come in one message, so the replica has them when it applies the first.
	slow.gate <- struct{}{}
	cluster.Pause(0)
	pending := replica.Submit(t.Context(), nil)
	close(slow.gate)
	<-replica.Done()
	cluster.Resume(0)
	if _, err := pending.Wait(); !resultUnknown(err, 3) || !errors.Is(err, machine.ErrMachineFailed) {
		t.Errorf("it ended with %v", err)
	}
}
