package main

import (
	"errors"
	"io"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
)

const raftTimeout = 10 * time.Second

// raftNode is a server of hashicorp/raft inside the application's process. Its store syncs every write.
type raftNode struct{ *raft.Raft }

func startRaft(dir, address string, peers []string) (client, error) {
	config := raft.DefaultConfig()
	config.LocalID, config.LogOutput = raft.ServerID(address), io.Discard
	// Both settings let the library batch more than by default, which makes it faster with many callers.
	config.BatchApplyCh, config.MaxAppendEntries = true, 1024

	store, storeErr := raftboltdb.NewBoltStore(filepath.Join(dir, "raft.db"))
	cache, cacheErr := raft.NewLogCache(512, store)
	snapshots, snapshotsErr := raft.NewFileSnapshotStore(dir, 2, io.Discard)
	transport, transportErr := raft.NewTCPTransport(address, nil, 3, raftTimeout, io.Discard)
	if err := errors.Join(storeErr, cacheErr, snapshotsErr, transportErr); err != nil {
		return nil, err
	}
	var configuration raft.Configuration
	for _, peer := range peers {
		configuration.Servers = append(configuration.Servers, raft.Server{ID: raft.ServerID(peer), Address: raft.ServerAddress(peer)})
	}
	if err := raft.BootstrapCluster(config, cache, store, snapshots, transport, configuration); err != nil {
		return nil, err
	}
	node, err := raft.NewRaft(config, raftMachine{keyValues{}}, cache, store, snapshots, transport)
	return raftNode{node}, err
}

func (r raftNode) leads() error { return r.VerifyLeader().Error() }

func (r raftNode) propose(command []byte) error { return r.Apply(command, raftTimeout).Error() }

type raftMachine struct{ keyValues }

func (m raftMachine) Apply(entry *raft.Log) any {
	m.put(entry.Data)
	return nil
}

func (m raftMachine) Snapshot() (raft.FSMSnapshot, error) {
	state, err := m.encode()
	return raftSnapshot(state), err
}

func (m raftMachine) Restore(state io.ReadCloser) error {
	return errors.Join(m.restore(state), state.Close())
}

type raftSnapshot []byte

func (s raftSnapshot) Persist(sink raft.SnapshotSink) error {
	if _, err := sink.Write(s); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

func (raftSnapshot) Release() {}
