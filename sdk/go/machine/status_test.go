package machine_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"synod.dev/sdk/go/machine"
	"synod.dev/sdk/go/synod"
	"synod.dev/sdk/go/synodtest"
)

func TestStatusFollowsTheReplayAndTheMember(t *testing.T) {
	cluster := synodtest.Start(t, 1)
	client, changes := cluster.Client(0), make(chan machine.Status, 100)
	wantChange := func(want machine.Status) {
		t.Helper()
		select {
		case got := <-changes:
			if got != want {
				t.Fatalf("the status changed to %s, not %s", got, want)
			}
		case <-time.After(time.Minute):
			t.Fatalf("the status did not change to %s", want)
		}
	}
	must(client.Append(t.Context(), nil))
	slow := &counter{gate: make(chan struct{})}
	replica := start(t, client, slow, machine.OnStatus(func(status machine.Status) { changes <- status }))
	err := replica.WaitUntilCurrent(within(t, 100*time.Millisecond))
	if !errors.Is(err, context.DeadlineExceeded) || replica.Status() != machine.CatchingUp {
		t.Errorf("during the replay it is %s: %v", replica.Status(), err)
	}
	close(slow.gate)
	wantChange(machine.Current)
	cluster.Kill(0)
	wantChange(machine.CutOff)
	cluster.Restart(0)
	wantChange(machine.Current)

	_ = replica.Close()
	if err := replica.WaitUntilCurrent(t.Context()); !errors.Is(err, synod.ErrClosed) || replica.Status() != machine.CutOff {
		t.Errorf("after Close it is %s: %v", replica.Status(), err)
	}
}

func TestStartEndsAtTheClientsTimeoutWithoutAMember(t *testing.T) {
	client := must(synod.NewClient(synod.WithSocket(t.TempDir()+"/none"), synod.WithTimeout(200*time.Millisecond)))
	defer client.Close()
	_, err := machine.Start(context.Background(), client, &counter{})
	if !errors.Is(err, synod.ErrTransport) || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the start gave %v", err)
	}
}
