package main

import (
	"slices"
	"sync"

	"synod.dev/sdk/go/examples/kv"
	"synod.dev/sdk/go/machine"
	"synod.dev/sdk/go/synod"
)

// machineArguments are those that only the calls of machines have.
type machineArguments struct {
	Replica    string   `json:"replica"`
	Tombstones []string `json:"tombstones"`
	Release    *string  `json:"release"`
	Type       string   `json:"type"`
	Tags       []string `json:"tags"`
	Wait       bool     `json:"wait"`
	storeShape
}

// testReplica is a replica, its values, and the changes of its status.
type testReplica struct {
	*machine.Replica[*string]
	values kv.Store

	mu      sync.Mutex
	changes []machine.Status
}

func (r *testReplica) noteStatus(status machine.Status) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.changes = append(r.changes, status)
}

func (a arguments) machineOptions() []machine.Option {
	options := []machine.Option{machine.CheckpointName(a.Name), machine.Tombstones(a.Tombstones...)}
	if a.Query != nil {
		options = append(options, machine.Follow(a.Query.of()))
	}
	if a.Release != nil {
		options = append(options, machine.Release(*a.Release))
	}
	if a.CheckpointEvery != nil {
		options = append(options, machine.CheckpointEvery(*a.CheckpointEvery))
	}
	if a.CheckpointIntervalMs != nil {
		options = append(options, machine.CheckpointInterval(milliseconds(*a.CheckpointIntervalMs)))
	}
	if a.Index != nil {
		position := synod.Position{LogID: orZero(a.LogID), Index: *a.Index}
		options = append(options, machine.ResumeAfter(position), machine.PositionTime(a.PositionTime))
	}
	return options
}

func (a *adapter) machineStart(c call) (any, error) {
	replica := &testReplica{values: kv.Store{}, changes: []machine.Status{}}
	store := testStore{replica.values, c.client, c.storeShape}
	var err error
	replica.Replica, err = machine.Start(c.ctx, c.client, store.machine(), append(c.machineOptions(), machine.OnStatus(replica.noteStatus))...)
	if err != nil {
		return nil, err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.replicas[c.Replica] = replica
	return object{"checkpoint": replica.StartIndex()}, nil
}

func (a *adapter) replica(c call) *testReplica {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.replicas[c.Replica]
}

func (a *adapter) machinePropose(c call) later {
	options := []synod.AppendOption{synod.WithType(c.Type), synod.WithTags(c.Tags...)}
	if c.Key != nil {
		options = append(options, synod.WithKey(*c.Key))
	}
	pending := a.replica(c).Submit(c.ctx, c.Command, options...)
	clear(c.Command)
	return func() (any, error) {
		previous, err := pending.Wait()
		return object{"result": previous}, err
	}
}

func (a *adapter) machineQuery(c call) (any, error) {
	replica := a.replica(c)
	query := replica.Query
	if c.Local {
		query = replica.QueryLocal
	}
	result := object{}
	err := query(c.ctx, func() {
		if value, ok := replica.values[c.key()]; ok {
			result["value"] = value
		}
	})
	return result, err
}

func (a *adapter) machineStatus(c call) (any, error) {
	replica := a.replica(c)
	if c.Wait {
		if err := replica.WaitUntilCurrent(c.ctx); err != nil {
			return nil, err
		}
	}
	replica.mu.Lock()
	defer replica.mu.Unlock()
	return object{"status": replica.Status(), "changes": slices.Clone(replica.changes), "checkpoint": replica.CheckpointIndex()}, nil
}

func (a *adapter) machineStop(c call) (any, error) {
	return object{}, a.replica(c).Close()
}
