package main

import (
	"bytes"
	"io"
	"sync"

	"synod.dev/sdk/go/machine"
	"synod.dev/sdk/go/synod"
	"synod.dev/tests/bench/turn"
)

type synodClient struct {
	*synod.Client
	// replica starts at the first proposal, so that the other workloads have no subscriber.
	replica func() (*machine.Replica[struct{}], error)
}

func connectSynod(socket string) (client, error) {
	connected, err := synod.NewClient(synod.WithSocket(socket))
	if err != nil {
		return nil, err
	}
	start := func() (*machine.Replica[struct{}], error) {
		return machine.Start(ctx, connected, synodMachine{keyValues{}})
	}
	return synodClient{Client: connected, replica: sync.OnceValues(start)}, nil
}

func (s synodClient) leads() error {
	status, err := s.Status(ctx)
	if err == nil && status.Role != "LEADER" {
		return errNotLeader
	}
	return err
}

func (s synodClient) append(stream string) error {
	_, err := s.Stream(stream).Append(ctx, payload(), synod.WithType(entryType))
	return err
}

func (s synodClient) fill(first, streams int) error {
	entries := make([]synod.NewEntry, turn.FillBatch)
	for at := range entries {
		entries[at] = synod.NewEntry{Payload: payload(), Type: entryType, Tags: []string{accountName((first + at) % streams)}}
	}
	_, err := s.AppendMany(ctx, entries)
	return err
}

func (s synodClient) load(stream string) (int, error) {
	entries, _, err := s.Stream(stream).Load(ctx)
	return len(entries), err
}

var entryCount = synod.Aggregate[int]{Evolve: func(count int, _ synod.Entry) (int, error) { return count + 1, nil }}

func (s synodClient) command(stream string) (entries int, err error) {
	_, err = entryCount.Decide(ctx, s.Stream(stream), nil, func(count int) ([]synod.NewEntry, error) {
		entries = count
		return []synod.NewEntry{{Type: entryType, Payload: payload()}}, nil
	})
	return entries, err
}

func (s synodClient) propose(command []byte) error {
	replica, err := s.replica()
	if err != nil {
		return err
	}
	_, err = replica.Propose(ctx, command)
	return err
}

type synodMachine struct{ keyValues }

func (m synodMachine) Apply(entry synod.Entry) (struct{}, error) {
	m.put(entry.Payload)
	return struct{}{}, nil
}

func (m synodMachine) Snapshot() (io.WriterTo, error) {
	state, err := m.encode()
	return bytes.NewReader(state), err
}

func (m synodMachine) Restore(state io.Reader) error { return m.restore(state) }
