package synodtest_test

import (
	"context"
	"testing"
	"time"

	"synod.dev/sdk/go/synod"
	"synod.dev/sdk/go/synodtest"
)

// Each fault has its effect on the member, and none is left afterwards.
func TestFaults(t *testing.T) {
	cluster := synodtest.Start(t, 3)
	leader := cluster.Leader()
	client := cluster.Client(leader)
	if _, err := client.Append(t.Context(), []byte("well")); err != nil {
		t.Fatal(err)
	}

	const delay = 100 * time.Millisecond
	cluster.Slow(leader, delay)
	began := time.Now()
	if _, err := client.Append(t.Context(), []byte("slow")); err != nil {
		t.Fatal(err)
	}
	if took := time.Since(began); took < 2*delay {
		t.Errorf("an append over slow links took %v", took)
	}
	cluster.Heal(leader)

	for name, fault := range map[string]struct{ hurt, end func(int) }{
		"cut":   {cluster.Cut, cluster.Heal},
		"pause": {cluster.Pause, cluster.Resume},
		"kill":  {cluster.Kill, cluster.Restart},
	} {
		fault.hurt(leader)
		short, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		if _, err := client.Tail(short, synod.Linearizable); err == nil {
			t.Errorf("%s: the member still reads the newest entries", name)
		}
		cancel()
		fault.end(leader)
		if _, err := client.Append(t.Context(), []byte(name)); err != nil {
			t.Errorf("after %s: %v", name, err)
		}
	}
}

func TestScaleAndWipeKeepTheLog(t *testing.T) {
	cluster := synodtest.Start(t, 1)
	if _, err := cluster.Client(0).Append(t.Context(), []byte("kept")); err != nil {
		t.Fatal(err)
	}
	cluster.Scale(3)
	cluster.Kill(2)
	cluster.Wipe(2)
	if tail, err := cluster.Client(2).Tail(t.Context(), synod.Linearizable); tail != 1 || err != nil {
		t.Errorf("the new member has %d entries, %v", tail, err)
	}
}
