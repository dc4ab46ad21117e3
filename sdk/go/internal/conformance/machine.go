package main

import (
	"context"
	"encoding/json"
	"errors"

	"synod.dev/sdk/go/examples/kv"
	"synod.dev/sdk/go/machine"
	"synod.dev/sdk/go/synod"
)

// testStore is the example's store, with the two commands that the suite adds.
type testStore struct {
	kv.Store
	client *synod.Client
}

func (s testStore) Apply(entry synod.Entry) (*string, error) {
	var command struct {
		Fail string
		Tail bool
	}
	// The store reports what is not a command.
	_ = json.Unmarshal(entry.Payload, &command)
	switch {
	case command.Fail != "":
		s.Store[command.Fail] = "half"
		return nil, errors.New("the command asks for a failure")
	case command.Tail:
		_, err := s.client.Tail(context.Background(), synod.Linearizable)
		return nil, err
	}
	return s.Store.Apply(entry)
}

func (a *adapter) machineStart(c call) (any, error) {
	options := []machine.Option{machine.CheckpointName(c.Name)}
	if c.CheckpointEvery != nil {
		options = append(options, machine.CheckpointEvery(*c.CheckpointEvery))
	}
	if c.CheckpointIntervalMs != nil {
		options = append(options, machine.CheckpointInterval(milliseconds(*c.CheckpointIntervalMs)))
	}
	if c.Index != nil {
		position := synod.Position{LogID: orZero(c.LogID), Index: *c.Index}
		options = append(options, machine.ResumeAfter(position), machine.PositionTime(c.PositionTime))
	}
	store := kv.Store{}
	replica, err := machine.Start(c.ctx, c.client, testStore{store, c.client}, options...)
	if err != nil {
		return nil, err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.store, a.replica = store, replica
	return object{"checkpoint": replica.StartIndex()}, nil
}

func (a *adapter) running() (kv.Store, *machine.Replica[*string]) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.store, a.replica
}

func (a *adapter) machinePropose(c call) later {
	_, replica := a.running()
	var options []synod.AppendOption
	if c.Key != nil {
		options = append(options, synod.WithKey(*c.Key))
	}
	pending := replica.Submit(c.ctx, c.Command, options...)
	clear(c.Command)
	return func() (any, error) {
		previous, err := pending.Wait()
		return object{"result": previous}, err
	}
}

func (a *adapter) machineQuery(c call) (any, error) {
	store, replica := a.running()
	query := replica.Query
	if c.Local {
		query = replica.QueryLocal
	}
	result := object{}
	err := query(c.ctx, func() {
		if value, ok := store[c.key()]; ok {
			result["value"] = value
		}
	})
	return result, err
}

func (a *adapter) machineStop(call) (any, error) {
	_, replica := a.running()
	return object{}, replica.Close()
}
