package kv_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"synod.dev/sdk/go/examples/kv"
	"synod.dev/sdk/go/machine"
	"synod.dev/sdk/go/synod"
	"synod.dev/sdk/go/synodtest"
)

func TestMalformedEntriesAreInvalidAndUnknownCommandsFail(t *testing.T) {
	for payload, isInvalid := range map[string]bool{"hello": true, "null": true, `{"set": 1}`: true, `{"increment": "a"}`: false} {
		store := kv.Store{}
		_, err := store.Apply(synod.Entry{Payload: []byte(payload)})
		if err == nil || errors.Is(err, machine.ErrInvalidEntry) != isInvalid || len(store) > 0 {
			t.Errorf("%s gave %v, and left %v", payload, err, store)
		}
	}
}

// Commands continue across a killed leader, each is applied once, and all replicas have the same state.
func TestKilledLeader(t *testing.T) {
	cluster := synodtest.Start(t, 3)
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()

	stores := make([]kv.Store, 3)
	replicas := make([]*machine.Replica[*string], 3)
	for member := range stores {
		stores[member] = kv.Store{}
		replica, err := machine.Start(ctx, cluster.Client(member), stores[member])
		if err != nil {
			t.Fatal(err)
		}
		defer replica.Close()
		replicas[member] = replica
	}

	leader := cluster.Leader()
	writer := (leader + 1) % 3
	before := ""
	for count := range 200 {
		if count == 100 {
			cluster.Kill(leader)
		}
		value := fmt.Sprint(count)
		had, err := replicas[writer].Propose(ctx, fmt.Appendf(nil, `{"set": ["count", %q]}`, value))
		if err != nil {
			t.Fatal(err)
		}
		if (had == nil) != (count == 0) || had != nil && *had != before {
			t.Fatalf("%s: the previous value was %v, not %s", value, had, before)
		}
		before = value
	}

	cluster.Restart(leader)
	for member, replica := range replicas {
		err := replica.Query(ctx, func() {
			if value := stores[member]["count"]; value != "199" {
				t.Errorf("member %d has %q", member, value)
			}
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
